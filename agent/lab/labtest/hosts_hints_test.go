//go:build lab && hosts

package labtest

import (
	"strings"
	"testing"
	"time"
)

// awaitSuggestion repeats a command until it suggests one that contains word, and returns its arguments.
func (l *hostLab) awaitSuggestion(word string, args ...string) (suggested []string) {
	l.Helper()
	l.await(2*time.Minute, "a hint with "+word, func() string {
		got := l.try(args...)
		for _, match := range suggestedCommand.FindAllStringSubmatch(got.err, -1) {
			if strings.Contains(match[1], word) {
				l.Log(got.err)
				suggested = strings.Fields(match[1])[1:]
				return ""
			}
		}
		return got.out + got.err + "."
	})
	return suggested
}

func TestHostsFollowHintsToRemoveNodes(t *testing.T) {
	l := startHosts(t, 4)
	l.expectOutput(0, upArgs("h1", "--yes"))
	l.skein("run", "db", "--image", "skein/demo:v1", "--volume", "data:/srv,size=10Mi")
	home := l.local("echo 42 >orders; pwd")
	l.skein("cp", home+"/orders", l.pods("app=db")[0].Name+":/srv/orders")
	l.expectOutput(0, upArgs("h1", "h2", "--yes"))
	l.expectOutput(0, upArgs("h4", "--yes", "--name", "other"))

	l.step("a dry run leaves another cluster current", func() {
		l.expectOutput(0, l.awaitSuggestion("--default --off", upArgs("h1", "--no-mirror", "--dry-run")...))
		l.expectMirroredByDefault(true)
		l.skein("ctx", "use", "default")
		l.expectMirroredByDefault(false)
	})

	l.step("a host replaces a node while another cluster is current", func() {
		l.skein("ctx", "use", "other")
		l.hostCommand("kill", "h2")
		l.ssh("h3", "echo SKEIN_NAME=h2 >/etc/default/skein")
		up := upArgs("h1", "h3", "--yes")

		l.expectOutput(0, l.awaitSuggestion("node rm", up...))
		l.expectOutput(0, up)
		l.skein("ctx", "use", "default")
	})

	l.step("the old host returns, and its name belongs to the new one", func() {
		l.hostCommand("start", "h2")
		l.expectOutput(0, append(l.awaitSuggestion("cluster rm", upArgs("h1", "h2", "--yes")...), "--yes"))
		l.ssh("h2", "test ! -e /var/lib/skein")
		l.expectOutput(0, []string{"get", "node/h2"}, " Ready")
	})

	l.step("a host is gone", func() {
		l.hostCommand("kill", "h3")
		removal := strings.Join(l.awaitSuggestion("node rm", "cluster", "rm", "h3", "--yes"), " ")
		l.expectOutput(0, strings.Fields(strings.Replace(removal, "NAME", "h2", 1)))
	})

	l.step("a host is the last node of another cluster", func() {
		up := upArgs("h1", "h4", "--yes")
		removal := l.awaitSuggestion("cluster rm", up...)
		l.expectOutput(5, append(removal, "--yes"), "pass --force to delete the cluster")
		l.expectOutput(0, append(removal, "--yes", "--force"))
		l.expectOutput(0, up)
	})

	l.skein("cp", l.pods("app=db")[0].Name+":/srv/orders", home+"/kept")
	l.local("cmp orders kept")
}
