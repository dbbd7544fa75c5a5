//go:build lab && hosts

package labtest

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const wikiSettings = "wiki/LocalSettings.php"

// installWiki applies the project, runs MediaWiki's installer, and mounts the settings that it has written.
func (f *firm) installWiki() {
	f.writeFile("wiki/.env", "DOMAIN="+wikiHost, "PORT=8081", "TZ=UTC")
	f.applyProject("wiki")
	f.runPHP("wiki", "maintenance/install.php", "--dbtype", "sqlite", "--dbpath", "/var/www/data", "--dbname", "wiki",
		"--scriptpath", "", "--confpath", "/tmp", "--pass", rand.Text(), "Firm", "Owner")

	f.in("wiki", "cp", "mediawiki:/tmp/LocalSettings.php", ".")
	f.writeFile(wikiSettings, f.readFile(wikiSettings), f.readFile("wiki/additions.txt"))
	f.edit("wiki/compose.yaml", "# - ./LocalSettings.php", "- ./LocalSettings.php")
	f.applyProject("wiki")
	f.expectMediaWiki("wiki", wikiHost, "1.39")
}

// runPHP runs PHP in a project's MediaWiki container, as the owner of its data.
func (f *firm) runPHP(project string, args ...string) string {
	f.Helper()
	return f.execIn(project, "mediawiki", "www-data", append([]string{"php"}, args...)...)
}

// migrateWiki runs MediaWiki's migrations while the wiki is read-only for its visitors. The migrations
// rebuild SQLite's tables outside a transaction. They would drop a revision that is saved meanwhile, and
// all later edits would then fail.
func (f *firm) migrateWiki(project string) {
	f.Helper()
	const marker = "/tmp/upgrading" // see additions.txt
	f.execIn(project, "mediawiki", "www-data", "touch", marker)
	f.runPHP(project, "maintenance/run.php", "update", "--quick")
	f.execIn(project, "mediawiki", "www-data", "rm", marker)
}

// expectMediaWiki checks the version of the running code, and that of the database.
func (f *firm) expectMediaWiki(project, host, version string) {
	f.Helper()
	page, err := f.site(host).get("/")
	f.check(err)
	if !strings.Contains(page, `content="MediaWiki `+version+".") {
		f.Errorf("the front page of %s is not from MediaWiki %s", host, version)
	}

	// The migrations replace a column that the old version needs.
	column := map[string]string{"1.39": "pl_title", "1.43": "pl_target_id"}[version]
	table := f.runPHP(project, "maintenance/sql.php", "--query", "select sql from sqlite_master where name = 'pagelinks'")
	contains(f.lab, "the table of links", table, column)
}

// undoTypo releases settings with a syntax error, and undoes that without reverting any data.
func (f *firm) undoTypo() {
	const (
		right = `$wgSitename = "Firm";`
		wrong = `$wgSitename = "The Firm;`
	)
	f.measureWiki("typo in the wiki's settings, until its undo", func() {
		f.edit(wikiSettings, right, wrong)
		f.applyProject("wiki")
		f.await(drillTimeout, "the typo to break the wiki", func() string {
			if err := f.wiki.orders.put(wikiHost, -1); !errors.Is(err, errInternal) {
				return fmt.Sprint("a post returns ", err)
			}
			return ""
		})
		f.in("wiki", "rollout", "undo")
	})

	f.edit(wikiSettings, wrong, right)
	f.expectNoRestart(func() { f.applyProject("wiki") })
}

// previewUpgrade edits the tag, and tries the new version and its migrations on a copy of the wiki.
func (f *firm) previewUpgrade() {
	const host = "preview.example.com"
	f.edit("wiki/compose.yaml", "mediawiki:1.39", "mediawiki:1.43")
	f.writeFile("wiki/preview.env", "DOMAIN="+host, "PORT=8082")

	f.measureHarmless("preview of the wiki's upgrade", func() {
		start := time.Now()
		f.applyProject("wiki", "-p", "preview", "--env-file", "preview.env", "--data-from", "wiki", "--ttl", "1h")
		f.migrateWiki("preview")
		f.expectMediaWiki("preview", host, "1.43")
		f.expectPreview(f.wiki, host, start)
		f.show("delete", "namespace", "preview")
	})
	f.expectMediaWiki("wiki", wikiHost, "1.39")
}

// undoUpgrade ships the version that previewUpgrade has tried, and then returns to the earlier code and data.
func (f *firm) undoUpgrade() {
	start := time.Now()
	f.measureWiki("upgrade of the wiki, with its migrations", func() {
		f.applyProject("wiki")
		f.migrateWiki("wiki")
	})
	f.expectMediaWiki("wiki", wikiHost, "1.43")

	upgraded := time.Now()
	f.wiki.awaitService(2)
	undone := time.Now()

	var printed string
	f.measureWiki("undo of the wiki's upgrade, which sets newer data aside", func() {
		printed = f.in("wiki", "rollout", "undo", "--data", "--yes")
		f.wiki.allowLoss(start)
	})
	f.expectMediaWiki("wiki", wikiHost, "1.39")

	snapshot := shipSetAside.FindStringSubmatch(printed)
	if snapshot == nil {
		f.Fatal("the undo names no snapshot with the newer data")
	}
	for s, saved := range map[*customerStream][]int{
		f.wiki.orders:  f.postsInSnapshot(snapshot[1]),
		f.wiki.uploads: f.uploadsInSnapshot(snapshot[1]),
	} {
		for _, item := range s.filter(func(item customerItem) bool { return item.acknowledged() && item.done.After(start) }) {
			if item.lost && !slices.Contains(saved, item.number) {
				f.Errorf("number %d of the %s is neither in the wiki nor in the snapshot", item.number, s.kind)
			}
			if !item.lost && item.sent.After(upgraded) && item.done.Before(undone) {
				f.Errorf("the undo has kept number %d of the %s", item.number, s.kind)
			}
		}
	}

	f.edit("wiki/compose.yaml", "mediawiki:1.43", "mediawiki:1.39")
	f.expectNoRestart(func() { f.applyProject("wiki") })
}

// postsInSnapshot queries the wiki's database in a snapshot. The container provides SQLite.
func (f *firm) postsInSnapshot(snapshot string) []int {
	f.Helper()
	dir := filepath.Join(f.TempDir(), "data")
	f.skein("cp", "-n", "wiki", "data@"+snapshot+":.", dir)
	f.skein("cp", "-n", "wiki", dir, "deploy/mediawiki:/tmp/")

	const query = `foreach ((new PDO("sqlite:/tmp/data/wiki.sqlite"))->query("select old_text from text") as $row) echo "$row[0]\n";`
	texts := f.skein("exec", "-n", "wiki", "deploy/mediawiki", "--", "php", "-r", query)
	return intactItems(strings.Split(texts, "\n"), itemText)
}

// uploadsInSnapshot returns the wiki's intact uploads in a snapshot.
func (f *firm) uploadsInSnapshot(snapshot string) []int {
	f.Helper()
	dir := filepath.Join(f.TempDir(), "images")
	f.skein("cp", "-n", "wiki", "images@"+snapshot+":.", dir)
	paths, err := filepath.Glob(dir + "/?/??/Upload*.txt")
	f.check(err)

	var texts []string
	for _, path := range paths {
		data, err := os.ReadFile(path)
		f.check(err)
		texts = append(texts, string(data))
	}
	return intactItems(texts, itemFile)
}
