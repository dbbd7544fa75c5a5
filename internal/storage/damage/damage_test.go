package damage

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestWithin(t *testing.T) {
	t.Parallel()
	all := Report{Files: []File{{Path: "a"}, {Path: "ab"}, {Path: "d/e"}, {Path: "x\uFFFD"}}, Metadata: true}
	for dir, want := range map[string][]string{
		"":      {"a", "ab", "d/e", "x\uFFFD", ItemMetadata},
		".":     {"a", "ab", "d/e", "x\uFFFD", ItemMetadata},
		"a":     {"a", ItemMetadata},
		"/d/":   {"d/e", ItemMetadata},
		"d/e/f": {ItemMetadata},
		"x\xff": {"x\uFFFD", ItemMetadata},
	} {
		if got := all.Within(dir).Items(); !slices.Equal(got, want) {
			t.Errorf("Within(%q) has %q, want %q", dir, got, want)
		}
	}
}

func TestDetail(t *testing.T) {
	t.Parallel()
	for want, r := range map[string]Report{
		``:                          {Unused: true},
		`1 damaged file: "a\x1b[m"`: {Files: []File{{Path: "a\x1b[m"}}},
		`2 damaged files and damaged file system metadata: "a", "b"`: {Files: []File{{Path: "a"}, {Path: "b"}}, Metadata: true},
		`damaged blocks whose files are unknown`:                     {Unnamed: true},
	} {
		if got := r.Detail(); got != want || r.AffectsData() != (want != "") {
			t.Errorf("%+v: got %q and AffectsData = %t, want %q", r, got, r.AffectsData(), want)
		}
	}
}

func TestMessageKeepsAllFields(t *testing.T) {
	t.Parallel()
	for _, r := range []Report{{}, {Files: []File{{Path: "a", UID: 33, GID: 44, Changed: 55}}, Metadata: true, Unnamed: true, Unused: true}} {
		if diff := cmp.Diff(r, ReportOf(r.Message())); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}
