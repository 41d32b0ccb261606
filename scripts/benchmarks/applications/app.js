// Writes rows through mysql2. It is appended to the manual's snippet. runtimes.py describes the rest.
const env = process.env;
const login = { port: Number(env.DB_PORT), user: env.DB_USER, password: env.DB_PASSWORD, database: "app" };
let nextRow = Number(env.FIRST_ROW);

function openPool([host, ...others]) {
  if (!others.length) return (env.DEFAULTS ? mysql.createPool : createPool)({ ...login, host });
  const cluster = mysql.createPoolCluster({ removeNodeErrorCount: 1, restoreNodeTimeout: 5000 });
  for (const name of [host, ...others]) cluster.add(name, { ...login, host: name, connectTimeout: 1000 });
  return cluster.of("*", "ORDER");
}

async function work(pool) {
  const sql = "INSERT INTO written VALUES (?, @@server_id)";
  for (;;) {
    const row = nextRow++;
    const written = env.DEFAULTS ? pool.query(sql, [row]) : query(pool, sql, [row]);
    const outcome = await written.then(() => "ok", (error) => error.code ?? "closed");
    console.log(`${Date.now() / 1000} ${row} ${outcome}`);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
}

const pool = openPool(env.DB_HOSTS.split(","));
for (let count = 0; count < env.THREADS; count++) work(pool);
