<?php
// Writes rows through mysqli, with one connection for each. runtimes.py describes the environment and the output.
require 'snippet.php';
[$host, $port, $user, $password] = array_map('getenv', ['DB_HOSTS', 'DB_PORT', 'DB_USER', 'DB_PASSWORD']);
for ($row = (int) getenv('FIRST_ROW'); ; $row++) {
    try {
        $link = getenv('DEFAULTS')
            ? @new mysqli($host, $user, $password, 'app', (int) $port)
            : @connect($host, (int) $port, $user, $password, 'app');
        @$link->query("INSERT INTO written VALUES ($row, @@server_id)");
        $outcome = 'ok';
    } catch (mysqli_sql_exception $error) {
        $outcome = $error->getCode();
    }
    printf("%.4f %d %s\n", microtime(true), $row, $outcome);
    $link = null;
    usleep(5000);
}
