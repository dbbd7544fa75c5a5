package agent

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
)

var (
	// testReference matches `directory:TestName`. The directory is relative to the repository root.
	testReference   = regexp.MustCompile("`([a-z0-9_/]+):((?:Test|Fuzz|Benchmark)[A-Za-z0-9_]+)`")
	testDeclaration = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Benchmark)[A-Za-z0-9_]+)\(`)
	markdownLink    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	markdownHeading = regexp.MustCompile("(?m)^#+ +(.+)$")
	markdownSection = regexp.MustCompile("(?m)^## .+$")
	markdownFence   = regexp.MustCompile("(?ms)^```.*?^```")
	pageReference   = regexp.MustCompile(`docs/(?:[a-z]+/)*[A-Za-z-]+\.md`)
)

func TestDocsReferenceExistingTests(t *testing.T) {
	t.Parallel()
	skipUnderRaceDetector(t)
	declared := map[string][]string{} // test names by directory
	references := 0
	walkRepository(t, []string{".md"}, func(path, text string) {
		for _, m := range testReference.FindAllStringSubmatch(text, -1) {
			references++
			dir, name := m[1], m[2]
			if declared[dir] == nil {
				declared[dir] = declaredTests(t, dir)
			}
			if !slices.Contains(declared[dir], name) {
				t.Errorf("%s refers to %s, which does not exist in %s", path, name, dir)
			}
		}
	})
	if references < 500 {
		t.Errorf("found %d references to tests, want at least 500; has their format changed?", references)
	}
}

func TestGuaranteesPageMatchesTestList(t *testing.T) {
	t.Parallel()
	page := markdownSection.FindAllString(readText(t, "../docs/reference/guarantees.md"), -1)
	list := markdownSection.FindAllString(readText(t, "../docs/reference/guarantee-tests.md"), -1)
	if len(page) == 0 || !slices.Equal(page, list) {
		t.Errorf("guarantees.md has the sections %q, but guarantee-tests.md has %q", page, list)
	}
}

func TestMarkdownLinksResolve(t *testing.T) {
	t.Parallel()
	skipUnderRaceDetector(t)
	pages := 0
	walkRepository(t, []string{".md"}, func(path, text string) {
		pages++
		for _, m := range markdownLink.FindAllStringSubmatch(markdownFence.ReplaceAllString(text, ""), -1) {
			checkLink(t, path, m[1])
		}
	})
	if pages < 5 {
		t.Errorf("found %d pages, want at least 5", pages)
	}
}

func TestCodeReferencesExistingPages(t *testing.T) {
	t.Parallel()
	skipUnderRaceDetector(t)
	walkRepository(t, []string{".go", ".sh", ".txtar", ".yaml", ""}, func(path, text string) {
		for _, loc := range pageReference.FindAllStringIndex(text, -1) {
			if strings.HasSuffix(text[:loc[0]], ":") {
				continue // a page in another commit, as in "git show COMMIT:PATH"
			}
			page := text[loc[0]:loc[1]]
			if _, err := os.Stat(filepath.Join("..", page)); err != nil {
				t.Errorf("%s refers to %s: %v", path, page, err)
			}
		}
	})
}

// skipUnderRaceDetector skips a test that is slow with -race and has no concurrency to check.
func skipUnderRaceDetector(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("single-threaded, so there is nothing for the race detector to find")
	}
}

// walkRepository calls visit for each file of up to 1 MiB that has one of the extensions. It skips
// hidden directories and build output.
func walkRepository(t *testing.T, extensions []string, visit func(path, text string)) {
	t.Helper()
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (d.Name() == "bin" || d.Name() != ".." && strings.HasPrefix(d.Name(), ".")) {
			return fs.SkipDir
		}
		if !d.Type().IsRegular() || !slices.Contains(extensions, filepath.Ext(path)) {
			return nil
		}
		info, err := d.Info()
		if err != nil || info.Size() > 1<<20 {
			return err
		}
		visit(path, readText(t, path))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// declaredTests returns the tests, fuzz tests and benchmarks in a directory, for all build tags.
func declaredTests(t *testing.T, dir string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("..", dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, file := range files {
		for _, m := range testDeclaration.FindAllStringSubmatch(readText(t, file), -1) {
			names = append(names, m[1])
		}
	}
	return names
}

// checkLink checks that a relative link in a page points to an existing file and heading.
func checkLink(t *testing.T, page, link string) {
	t.Helper()
	file, fragment, _ := strings.Cut(link, "#")
	if strings.Contains(file, ":") {
		return // an absolute URL
	}
	target := page
	if file != "" {
		target = filepath.Join(filepath.Dir(page), file)
	}
	if _, err := os.Stat(target); err != nil {
		t.Errorf("%s links to %s: %v", page, link, err)
		return
	}
	if fragment == "" {
		return
	}
	headings := markdownHeading.FindAllStringSubmatch(readText(t, target), -1)
	if !slices.ContainsFunc(headings, func(m []string) bool { return headingAnchor(m[1]) == fragment }) {
		t.Errorf("%s links to %s: no such heading", page, link)
	}
}

// headingAnchor returns the URL fragment that GitHub generates for a heading.
func headingAnchor(heading string) string {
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

func readText(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
