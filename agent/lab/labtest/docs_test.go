//go:build lab

package labtest

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// labRecipe returns the commands of "make lab", for the lab in $LAB.
func labRecipe(t *testing.T) string {
	t.Helper()
	makefile, err := os.ReadFile(filepath.Join(guideRepo, "Makefile"))
	if err != nil {
		t.Fatal(err)
	}

	m := regexp.MustCompile(`\nlab:.*\n((?:\t.*\n)+)`).FindSubmatch(makefile)
	if m == nil {
		t.Fatal(`the Makefile has no target "lab"`)
	}
	return strings.NewReplacer("\t@", "", "--context lab", `--context "lab-$LAB"`).Replace(string(m[1]))
}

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
	script := strings.NewReplacer("bin/", "", "--publish 8080", "--publish $PORT", "127.0.0.1:8080", "127.0.0.1:$PORT").Replace(labRecipe(t) + block)
	config := filepath.Join(g.dir, "config.json")
	shell := &guideShell{dir: g.dir, scratch: g.dir, env: append(g.env(t, config), "LAB_CONFIG="+config, "PORT="+strconv.Itoa(guidePort(t)))}
	step := guideStep{text: script, outputs: []string{"storageclass/mirrored-default is a default class"}}
	if out, err := shell.runStep(t, step); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
