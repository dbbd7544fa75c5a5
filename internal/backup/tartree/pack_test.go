//go:build unix

package tartree

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestPackerOpensEntries(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	err := errors.Join(os.WriteFile(at("a"), []byte("text"), 0o600), os.Link(at("a"), at("hard")), os.Symlink("a", at("soft")))
	if err != nil {
		t.Fatal(err)
	}

	// Each line has the name, the type, the size, the link's target and the content.
	for copyLinks, want := range map[bool][]string{
		false: {`in/a 0 4 "" "text"`, `in/hard 1 0 "in/a" ""`, `in/soft 2 0 "a" ""`},
		true:  {`in/a 0 4 "" "text"`, `in/hard 0 4 "" "text"`, `in/soft 2 0 "a" ""`},
	} {
		p := &Packer{CopyLinks: copyLinks}
		var got []string
		for _, name := range []string{"a", "hard", "soft"} {
			got = append(got, describe(t, p, at(name), "in/"+name))
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("entries with CopyLinks %t (-want +got):\n%s", copyLinks, diff)
		}
	}
}

func describe(t *testing.T, p *Packer, file, name string) string {
	t.Helper()
	info, err := os.Lstat(file)
	if err != nil {
		t.Fatal(err)
	}
	e, err := p.Open(file, name, info)
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()

	var content []byte
	if e.Content != nil {
		content, err = io.ReadAll(e.Content)
	}
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%s %c %d %q %q", e.Name, e.Typeflag, e.Size, e.Linkname, content)
}
