package project

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestChangesProject(t *testing.T) {
	for _, tt := range []struct {
		kind, action string
		prune, want  bool
	}{
		{kind: "deployment", action: "unchanged"},
		{kind: "deployment", action: "configured", want: true},
		{kind: "secret", action: "created", want: true},
		{kind: "namespace", action: "configured"},
		{kind: "deployment", action: "pruned"},
		{kind: "deployment", action: "pruned", prune: true, want: true},
		{kind: "job", action: "pruned", want: true},
	} {
		checked := []*skeinv1.Applied{{Object: &skeinv1.ObjectRef{Kind: tt.kind}, Action: tt.action}}
		if got := changesProject(checked, obsoleteSet{}, tt.prune); got != tt.want {
			t.Errorf("changesProject(%s %s, prune = %t) = %t", tt.kind, tt.action, tt.prune, got)
		}
	}

	if !changesProject(nil, obsoleteSet{ports: []*skeinv1.ObjectRef{{Kind: "service"}}}, false) {
		t.Error("the removal of a Service does not count as a change")
	}
}

func TestGitCommit(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	t.Setenv("GIT_CEILING_DIRECTORIES", filepath.Dir(dir))
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	file := filepath.Join(dir, "compose.yaml")
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	git := func(args ...string) {
		options := []string{"-C", dir, "-c", "user.name=ana", "-c", "user.email=ana@example.com"}
		if out, err := exec.CommandContext(t.Context(), "git", append(options, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("git %s: %v\n%s", args[0], err, out)
		}
	}

	write(file, "services: {}\n")
	if commit := gitCommit(t.Context(), file); commit != nil {
		t.Errorf("outside a repository, the commit is %v", commit)
	}

	git("init")
	git("add", ".")
	git("commit", "-m", "add the shop\n\nIt has no services yet.")
	write(filepath.Join(dir, ".env"), "KEY=untracked\n")
	if commit := gitCommit(t.Context(), file); len(commit.GetHash()) < 40 || commit.GetSubject() != "add the shop" || commit.GetDirty() {
		t.Errorf("the commit is %v, want a clean one with its subject", commit)
	}

	write(file, "services: {web: {}}\n")
	if commit := gitCommit(t.Context(), file); !commit.GetDirty() {
		t.Errorf("after an edit, the commit is %v, want a dirty one", commit)
	}
}
