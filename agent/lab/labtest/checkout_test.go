//go:build lab

package labtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A checkout is a shell in the directory of a Compose project.
type checkout struct {
	*lab
	path string
}

// startCheckoutLab returns a lab with the image shell:1.
func startCheckoutLab(t *testing.T, nodes int) *lab {
	t.Helper()
	l := startLab(t, nodes)
	(&snapshotLab{lab: l}).importShell(t)
	return l
}

func (l *lab) newCheckout(compose string) checkout {
	return checkout{l, l.writeProjectFiles(map[string]string{"compose.yaml": compose})}
}

// checkoutPrelude defines "user", which runs a command without root's access to the files of others.
const checkoutPrelude = `sudo() { "$@"; }; user() { setpriv --inh-caps=-all --bounding-set=-dac_read_search,-dac_override "$@"; }; `

// exits runs a script, checks its exit code and returns its output, which must contain the given words.
func (c checkout) exits(code int, script string, words ...string) string {
	c.Helper()
	programs, err := filepath.Abs(bin)
	c.check(err)
	cmd := exec.Command("bash", "-e", "-o", "pipefail", "-c", checkoutPrelude+script)
	cmd.Dir = c.path
	cmd.Env = append(os.Environ(), "SKEIN_CONFIG="+c.config, "PATH="+programs+":"+os.Getenv("PATH"))

	got := c.do(cmd)
	c.Logf("$ %s\n%s%s", script, got.out, got.err)
	if got.code != code {
		c.Fatalf("exit code %d, want %d", got.code, code)
	}
	contains(c.lab, script, got.out+got.err, words...)
	return got.out + got.err
}

func (c checkout) sh(script string, words ...string) string {
	c.Helper()
	return c.exits(0, script, words...)
}

// without runs a script whose output must not contain a word.
func (c checkout) without(word, script string, words ...string) {
	c.Helper()
	if strings.Contains(c.sh(script, words...), word) {
		c.Errorf("%s printed %q", script, word)
	}
}

// suggestedCommand matches a command in quotes, or one that follows a colon and ends its line.
var suggestedCommand = regexp.MustCompile(`(?m)"((?:sudo|skein) [^"]+)"|: (skein [^"\n]+)$`)

// paste runs the first command in output that contains word. placeholders are pairs of old and new text.
func (c checkout) paste(output, word string, placeholders ...string) string {
	c.Helper()
	for _, match := range suggestedCommand.FindAllStringSubmatch(output, -1) {
		if command := match[1] + match[2]; strings.Contains(command, word) {
			return c.sh(strings.NewReplacer(placeholders...).Replace(command))
		}
	}
	c.Fatalf("the output suggests no command with %q", word)
	return ""
}
