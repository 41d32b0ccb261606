// Writes rows through HikariCP. runtimes.py describes the environment and the output.
import com.zaxxer.hikari.HikariDataSource;
import java.sql.SQLException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

public class App {
    static final boolean HAS_DEFAULTS = !System.getenv("DEFAULTS").isEmpty();
    static final AtomicLong ROWS = new AtomicLong(Long.parseLong(System.getenv("FIRST_ROW")));

    public static void main(String[] args) {
        var port = ":" + System.getenv("DB_PORT");
        var hosts = System.getenv("DB_HOSTS").replace(",", port + ",") + port;
        var scheme = System.getenv("DRIVER");
        if (scheme.equals("mariadb") && hosts.contains(",")) scheme += ":sequential";
        var url = "jdbc:" + scheme + "://" + hosts + "/app?allowPublicKeyRetrieval=true&useSSL=false";
        var pool = HAS_DEFAULTS ? new HikariDataSource() : Database.createPool(url);
        pool.setJdbcUrl(url);
        pool.setUsername(System.getenv("DB_USER"));
        pool.setPassword(System.getenv("DB_PASSWORD"));
        for (int n = Integer.parseInt(System.getenv("THREADS")); n > 0; n--) new Thread(() -> work(pool)).start();
    }

    static void work(HikariDataSource pool) {
        while (true) {
            var row = ROWS.getAndIncrement();
            var outcome = "ok";
            try (var link = pool.getConnection(); var statement = link.createStatement()) {
                statement.executeUpdate("INSERT INTO written VALUES (" + row + ", @@server_id)");
            } catch (SQLException error) {
                outcome = error.getErrorCode() + "/" + error.getSQLState();
                if (!HAS_DEFAULTS) Database.onError(pool, error);
            }
            System.out.println(System.currentTimeMillis() / 1e3 + " " + row + " " + outcome);
            LockSupport.parkNanos(5_000_000);
        }
    }
}
