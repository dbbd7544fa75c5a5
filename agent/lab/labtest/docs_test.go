//go:build lab

package labtest

import (
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// TestREADMELab runs the README's block that starts with "make lab". The README has no test
// directives, so this test makes the substitutions itself.
func TestREADMELab(t *testing.T) {
	_, block, found := strings.Cut(readGuide(t, "../README"), "```sh\nmake lab\n")
	if !found {
		t.Fatal(`README.md has no block that starts with "make lab"`)
	}
	block, _, _ = strings.Cut(block, "```")
	g := &guideLab{name: "guides-" + name + "readme", port: guidePort(t), dir: t.TempDir()}
	t.Cleanup(func() { g.down(t) })
	script := strings.NewReplacer("bin/", "", "--publish 8080", "--publish $PORT", "127.0.0.1:8080", "127.0.0.1:$PORT").Replace(block)
	config := filepath.Join(g.dir, "config.json")
	shell := &guideShell{dir: g.dir, scratch: g.dir, env: append(g.env(t, config), "LAB_CONFIG="+config, "PORT="+strconv.Itoa(guidePort(t)))}
	if out, err := shell.runStep(t, guideStep{text: "skeind lab up\n" + script}); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
