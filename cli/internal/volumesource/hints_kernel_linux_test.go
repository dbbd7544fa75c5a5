//go:build kernel && long

package volumesource

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// Like a BSD, the host has no Linux stat, and its tar writes to a tape by default.
func TestHintPipesAnArchiveFromAnotherSystem(t *testing.T) {
	tools := t.TempDir()
	shell(t, tools, `for program in sh tar find cksum; do ln -s "$(command -v $program)" .; done`)
	server := useOpenSSH(t, "export PATH="+tools+" TAPE="+tools+"/tape")
	shell(t, server, "sed -i /welcome/d session") // a greeting would precede the archive
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"d/a": "1"})

	refusal := read(t, "ssh://old"+dir, Options{Stderr: t.Output()})
	refusal.wantError(t, " | skein volume import CLAIM -")
	_, pipeline, _ := strings.Cut(clierr.From(refusal.err).Hint, ": ")
	sender, _, _ := strings.Cut(pipeline, " | ")
	sender = strings.NewReplacer("HOST", "old", "DIRECTORY", dir).Replace(sender)

	data, err := exec.CommandContext(t.Context(), "sh", "-c", sender).Output()
	if err != nil {
		t.Fatal(err)
	}
	if files := listing(t, readBytes(t, data, Options{}).unpack(t)); files != "d/a=1" {
		t.Errorf("got the files %q, want d/a", files)
	}
}
