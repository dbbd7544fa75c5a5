<?php
foreach (['DB_HOST', 'DB_NAME', 'DB_USER', 'DB_PASSWORD'] as $name) {
	define($name, getenv("WORDPRESS_$name"));
}
define('DB_CHARSET', 'utf8mb4');
$table_prefix = 'wp_';

if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') {
	$_SERVER['HTTPS'] = 'on';
}

// The lab has no internet, and the image does not trust its CA.
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);

require ABSPATH . 'wp-settings.php';
