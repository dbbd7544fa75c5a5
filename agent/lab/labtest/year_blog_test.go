//go:build lab && hosts

package labtest

import (
	"crypto/rand"
	"net/url"
	"strings"
	"time"
)

// wordpressSchemas has the database version of each release of WordPress.
var wordpressSchemas = map[string]string{"6.1": "53496", "6.8": "60421"}

func (f *firm) writeBlogVariables() {
	now := time.Now().UTC()
	f.writeFile("blog/.env",
		"MARIADB_DATABASE=wordpress",
		"MARIADB_USER=wordpress",
		"MARIADB_PASSWORD="+rand.Text(),
		"WINDOW=daily "+now.Format("15:04")+"-"+now.Add(2*time.Hour).Format("15:04"))
}

// completeBlogInstaller completes WordPress's installer, and logs in.
func (f *firm) completeBlogInstaller() wordpressSession {
	site := f.site(blogHost)
	password := rand.Text()
	page, err := site.postForm("/wp-admin/install.php?step=2", url.Values{
		"weblog_title": {"Firm"}, "user_name": {"owner"}, "admin_email": {"owner@example.com"},
		"admin_password": {password}, "admin_password2": {password},
	})
	f.check(err)
	contains(f.lab, "the installer's page", page, "Success!")
	f.expectWordPress("6.1")

	session, err := logInToWordPress(site, "owner", password)
	f.check(err)
	return session
}

// expectWordPress checks the version of the running code, and that of the database.
func (f *firm) expectWordPress(version string) {
	f.Helper()
	page, err := f.site(blogHost).get("/")
	f.check(err)
	if !strings.Contains(page, `content="WordPress `+version+".") {
		f.Errorf("the front page is not from WordPress %s", version)
	}

	schema := f.execIn("blog", "db", "root", "mariadb", "wordpress", "-Ne", "select option_value from wp_options where option_name = 'db_version'")
	contains(f.lab, "the database's version", schema, wordpressSchemas[version])
}

// receiveBrokenUpdate publishes an image in which Apache lacks the database driver. Its entrypoint has the
// driver, so it migrates the database first. Nothing crashes.
func (f *firm) receiveBrokenUpdate() {
	broken := f.withFile(f.wordpressImage("6.8"), entry{"etc/php/8.2/apache2/conf.d/20-mysqli.ini", 0o644, nil})
	f.measureHarmless("broken update of the blog", func() {
		f.publishUpdate(broken, "failed and was undone", "responds with status 500", "migrated the database")
	})

	f.expectNoRestart(func() { f.applyProject("blog") })
	f.expectWordPress("6.1")
}

func (f *firm) receiveGoodUpdate() {
	good := f.wordpressImage("6.8")
	f.measureHarmless("good update of the blog", func() { f.publishUpdate(good, "was updated") })

	f.expectNoRestart(func() { f.applyProject("blog") })
	f.expectWordPress("6.8")
	f.in("blog", "rollout", "history")
}

// undoGoodUpdate receives an update, after which the owner misses a file in the host directory ./uploads.
// The owner returns to the earlier code and data, and installs the update again.
func (f *firm) undoGoodUpdate() {
	f.onServer("h1", "echo original >blog/uploads/logo.txt")
	start := time.Now()
	f.receiveGoodUpdate()
	// The plan names only the first ten files, so this one sorts before the visitors' uploads.
	f.onServer("h1", "rm blog/uploads/logo.txt; echo newer >blog/uploads/1-banner.txt")

	f.wiki.measureHarmless("undo of the blog's update", func() {
		f.blog.measure("undo of the blog's update, which sets newer data aside", func() {
			printed := f.onServer("h1", "cd blog; skein rollout undo --data --yes")
			contains(f.lab, "the undo's output", printed, "1-banner.txt", "with its data")
			f.blog.allowLoss(start)
		})
	})
	f.expectWordPress("6.1")
	f.onServer("h1", "grep -x original blog/uploads/logo.txt && test ! -e blog/uploads/1-banner.txt")

	f.measureHarmless("second installation of the blog's update", func() { f.onServer("h1", "cd blog; skein apply --pull --trial") })
	f.expectWordPress("6.8")
}

// publishUpdate moves WordPress's tag, waits for the next notification, and checks parts of its text.
func (f *firm) publishUpdate(image imageSpec, parts ...string) {
	f.Helper()
	earlier := len(f.notifications())
	f.publish("wordpress:latest", image)

	f.await(updateTimeout, "a notification", func() string {
		if len(f.notifications()) == earlier {
			return "none has arrived"
		}
		return ""
	})
	contains(f.lab, "the notification", f.notifications()[earlier].Text(), parts...)
}
