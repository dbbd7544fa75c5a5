#!/usr/bin/env bash
# year.sh DIR builds the images of TestYear from Debian packages, using this host's mirror: MariaDB, and
# the WordPress and MediaWiki of Debian 12 and 13, all on the Apache and PHP of Debian 12. Run it as root.
. "$(dirname "$0")/common.sh" "$1" bookworm

# unpack NAME SUITE PACKAGE... unpacks packages into the directory NAME, without their dependencies.
unpack() {
	local dir=$work/$1 apt=$work/apt-$2 file options
	options=(-qq -o Acquire::Retries=3 -o APT::Sandbox::User=root -o "Dir::Etc::sourcelist=$(sources "$2")"
		-o Dir::Etc::sourceparts=- -o "Dir::State::lists=$apt" -o "Dir::Cache=$apt" -o Dir::State::status=/dev/null)
	mkdir -p "$apt/partial" "$dir/var/www"
	apt-get "${options[@]}" update
	(cd "$apt" && apt-get "${options[@]}" download "${@:3}")
	for file in "$apt"/*.deb; do
		dpkg-deb --extract "$file" "$dir"
		rm "$file"
	done
}

# serve NAME PROGRAM moves a program to Apache's document root, where the common images have it. It
# removes Debian's configuration, and the links to it.
serve() {
	local dir=$work/$1
	mv "$dir/usr/share/$2" "$dir/var/www/html"
	find "$dir/var/www/html" -maxdepth 1 -type l -delete
	rm -rf "${dir:?}"/{etc,lib,usr,var/lib,var/log}
}

# wordpress NAME SUITE creates a layer.
wordpress() {
	unpack "$1" "$2" wordpress wordpress-theme-twentytwentythree
	serve "$1" wordpress
	layer "$work/$1" "$work/layers/$1.tar"
}

# mediawiki NAME SUITE creates a layer, without extensions and translations.
mediawiki() {
	local dir=$work/$1
	unpack "$1" "$2" mediawiki mediawiki-classes
	serve "$1" mediawiki
	rm -rf "$dir"/var/www/html/extensions*
	find "$dir" -path '*/i18n/*.json' ! -name en.json -delete
	command install -d -o www-data -g www-data "$dir"/var/{cache/mediawiki,log/mediawiki,www/data,www/html/images,www/html/extensions}
	layer "$dir" "$work/layers/$1.tar"
}

install php apache2 libapache2-mod-php php-{apcu,gd,gmp,intl,mbstring,mysql,sqlite3,xml}
rm "$work/php/var/www/html/index.html"
layer "$work/php" "$work/layers/php.tar"

install mariadb mariadb-server
find "$work/mariadb/var/lib/mysql" -mindepth 1 -delete
layer "$work/mariadb" "$work/layers/mariadb.tar"

wordpress wordpress-6.1 bookworm
wordpress wordpress-6.8 trixie
mediawiki mediawiki-1.39 bookworm
mediawiki mediawiki-1.43 trixie

for program in wordpress-{6.1,6.8} mediawiki-{1.39,1.43}; do
	save "$program:latest" '{"Cmd":["apache2-foreground"],"WorkingDir":"/var/www/html","ExposedPorts":{"80/tcp":{}},"StopSignal":"SIGWINCH"}' base php logs "$program"
done
save mariadb:10.11 '{"Cmd":["mariadbd"],"Volumes":{"/var/lib/mysql":{}},"ExposedPorts":{"3306/tcp":{}}}' base mariadb
echo "$made" >"$out/made"
