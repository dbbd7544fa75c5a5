package agent

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
)

// named is how a page names a test: `folder:TestName`, the folder from the top.
var named = regexp.MustCompile("`([a-z0-9_/]+):((?:Test|Fuzz|Benchmark)[A-Za-z0-9_]+)`")

// tests are the functions of a folder's test files, whatever tags they are built for.
func tests(t *testing.T, folder string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("..", folder, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	declared := regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Benchmark)[A-Za-z0-9_]+)\(`)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range declared.FindAllSubmatch(text, -1) {
			out = append(out, string(m[1]))
		}
	}
	return out
}

func TestPagesNameTestsThatExist(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs on one goroutine, so the race detector has nothing to find")
	}
	there := map[string][]string{} // by folder
	for page, least := range map[string]int{"security.md": 50, "guarantees.md": 1} {
		text, err := os.ReadFile(filepath.Join("../docs", page))
		if errors.Is(err, fs.ErrNotExist) && page == "guarantees.md" {
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		found := named.FindAllSubmatch(text, -1)
		if len(found) < least {
			t.Errorf("docs/%s names %d tests, want at least %d: has their form changed?", page, len(found), least)
		}
		for _, m := range found {
			folder, test := string(m[1]), string(m[2])
			if there[folder] == nil {
				there[folder] = tests(t, folder)
			}
			if !slices.Contains(there[folder], test) {
				t.Errorf("docs/%s names %s in %s, which is not there", page, test, folder)
			}
		}
	}
}

var (
	link    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading = regexp.MustCompile("(?m)^#+ +(.+)$")
	fence   = regexp.MustCompile("(?ms)^```.*?^```")
	mention = regexp.MustCompile(`docs/[a-z-]+\.md`)
)

// anchor is the fragment that GitHub gives a heading.
func anchor(heading string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == ' ':
			return '-'
		case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
			return unicode.ToLower(r)
		}
		return -1
	}, heading)
}

// Relative links of Markdown files lead to files and headings that exist, and
// so does each docs/PAGE.md that code, scripts and messages name.
func TestPagesThatAreNamedExist(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs on one goroutine, so the race detector has nothing to find")
	}
	pages := 0
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if d.Name() == "bin" || d.Name() != ".." && strings.HasPrefix(d.Name(), ".") {
				return fs.SkipDir
			}
			return nil
		}
		switch filepath.Ext(path) {
		case ".md":
			pages++
			return checkLinks(t, path)
		case ".go", ".sh", ".txtar", "":
			info, err := d.Info()
			if err != nil || !info.Mode().IsRegular() || info.Size() > 1<<20 {
				return err
			}
			text, err := os.ReadFile(path)
			for _, page := range mention.FindAllString(string(text), -1) {
				if _, err := os.Stat(filepath.Join("..", page)); err != nil {
					t.Errorf("%s names %s: %v", path, page, err)
				}
			}
			return err
		}
		return nil
	})
	if err != nil || pages < 5 {
		t.Errorf("%d pages found: %v", pages, err)
	}
}

func checkLinks(t *testing.T, path string) error {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	for _, m := range link.FindAllStringSubmatch(fence.ReplaceAllString(string(text), ""), -1) {
		file, fragment, _ := strings.Cut(m[1], "#")
		if strings.Contains(file, ":") {
			continue // https:
		}
		target := path
		if file != "" {
			target = filepath.Join(filepath.Dir(path), file)
		}
		if _, err := os.Stat(target); err != nil {
			t.Errorf("%s links to %s: %v", path, m[1], err)
			continue
		}
		if fragment == "" {
			continue
		}
		there, err := os.ReadFile(target)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(heading.FindAllSubmatch(there, -1), func(h [][]byte) bool {
			return anchor(string(h[1])) == fragment
		}) {
			t.Errorf("%s links to %s: there is no such heading", path, m[1])
		}
	}
	return nil
}
