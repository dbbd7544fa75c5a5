//go:build lab && hosts

package labtest

import "testing"

// The projects of TestYear keep their data in host directories here, and have no setting for trials. Only
// the images behind their tags change, so a front page that looks different would undo an upgrade.
func TestRehearsalOfWordPressAndMediaWiki(t *testing.T) {
	f := startFirm(t, nil)
	f.installSkein()
	defer f.logNotifications()

	f.ssh("h1", "install -d -o www-data -g www-data /srv/blog/uploads /srv/blog/db /srv/wiki/data /srv/wiki/images")
	f.applyFlags = []string{"--node", "h1", "--allow"}
	f.edit("blog/docker-compose.yml", "./uploads:", "/srv/blog/uploads:")
	f.edit("blog/docker-compose.yml", "- db_data:", "- /srv/blog/db:")
	f.edit("wiki/compose.yaml", "- data:", "- /srv/wiki/data:")
	f.edit("wiki/compose.yaml", "- images:", "- /srv/wiki/images:")
	f.edit("wiki/compose.yaml", "mediawiki:1.39", "mediawiki:lts")
	f.publish("mediawiki:lts", f.apacheImage("mediawiki-1.39"))
	f.openBlog()
	f.openWiki()

	f.step("automatic update of WordPress", f.receiveGoodUpdate)
	f.step("trial of MediaWiki", func() {
		f.publish("mediawiki:lts", f.withEntrypoint(f.apacheImage("mediawiki-1.43"), "mediawiki-entrypoint"))
		f.measureHarmless("upgrade of the wiki", func() {
			contains(f.lab, "the output", f.applyProject("wiki", "--pull", "--trial"), "the trial passed")
		})
		f.expectMediaWiki("wiki", wikiHost, "1.43")
	})
}
