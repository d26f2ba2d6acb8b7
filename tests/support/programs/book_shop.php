<?php
// Sells a book with prepared statements. LOCK is empty, which loses updates, or FOR UPDATE.
$url = parse_url(getenv('DATABASE_URL'));
$db = new mysqli($url['host'], $url['user'], $url['pass'], substr($url['path'], 1), $url['port']);
if (PHP_SAPI === 'cli') {
    $db->query('CREATE TABLE items (name varchar(9) PRIMARY KEY, stock int, price decimal(4, 2), since datetime, note text)');
    $db->query('CREATE TABLE orders (id serial)');
    $db->query("INSERT INTO items VALUES ('book', 2, 9.5, '2020-01-02 03:04:05', NULL)");
    exit;
}
if ($_SERVER['REQUEST_METHOD'] !== 'POST') {
    http_response_code(404);
    exit;
}
$name = 'book';
$db->begin_transaction();
$read = $db->prepare('SELECT `stock`, note, price, since FROM items WHERE name = ? ' . getenv('LOCK')
    . " /*file='book_shop.php%3A" . __LINE__ . "'*/");
$read->bind_param('s', $name);
$read->execute();
$left = $read->get_result()->fetch_row()[0] - 1;
if ($left >= 0) {
    $write = $db->prepare('UPDATE items SET stock = ? WHERE name = ?');
    $write->bind_param('is', $left, $name);
    $write->execute();
    $db->query('INSERT INTO orders VALUES ()');
}
$db->commit();
http_response_code($left >= 0 ? 201 : 409);
