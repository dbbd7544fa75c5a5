package main

import (
	"encoding/xml"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestRecording(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", columns-3)
	lines, err := run([]string{"sh", "-c", `echo '<a> & "b" 100%'; echo "$0 word" >&2`, long})
	if err != nil {
		t.Fatal(err)
	}
	var image struct {
		Rows []string `xml:"svg>g>text"`
	}
	if err := xml.Unmarshal(render(lines), &image); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]string{`<a> & "b" 100%`, long + " ", "word"}, image.Rows); diff != "" {
		t.Errorf("rows (-want +got):\n%s", diff)
	}
}

func TestProgramFailure(t *testing.T) {
	t.Parallel()
	if _, err := run([]string{"false"}); err == nil {
		t.Error("run succeeded, want the program's exit status")
	}
}
