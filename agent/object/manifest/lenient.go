package manifest

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Users sometimes apply text copied from a blog or chat, or a file meant for another tool. This
// file names that cause in the error.

// fence matches a Markdown code fence. A fence inside a block scalar is indented.
var fence = regexp.MustCompile("^(```|~~~)")

// withLineFeeds converts CR-only line endings to LF.
func withLineFeeds(data []byte) []byte {
	if bytes.IndexByte(data, '\n') >= 0 {
		return data
	}
	return bytes.ReplaceAll(data, []byte("\r"), []byte("\n"))
}

// noBreak holds the non-breaking spaces used by web pages and word processors. YAML does not treat
// them as whitespace.
const noBreak = "\u00a0\u2007\u202f"

// misplacedNoBreak matches a line with a non-breaking space where YAML needs an ordinary one: in the
// indentation, or after a dash or a key.
var misplacedNoBreak = regexp.MustCompile(`^ *(?:-|(?:- +)*[\w./-]+:)? *[` + noBreak + `]`)

// inCurlyQuotes reports whether text is enclosed in typographic quotes, which word processors and
// web pages substitute for straight ones. YAML treats them as ordinary characters.
func inCurlyQuotes(text string) bool {
	first, n := utf8.DecodeRuneInString(text)
	last, _ := utf8.DecodeLastRuneInString(text[n:])
	return strings.ContainsRune("“”„‘’‚", first) && strings.ContainsRune("“”‘’", last)
}

// webPage matches the start of an HTML page, at the start of the input or of any file in it.
var webPage = regexp.MustCompile(`(?is)(?:\A|\n---[ \t\r]*\n)[\s\x{feff}]*(?:<\?xml[^>]*>\s*|<!--.*?-->\s*)*<(?:!doctype\s+html|html)\b`)

// detectRichText returns an error if data is HTML or RTF, which may display a manifest but is not
// one.
func detectRichText(filename string, data []byte) *Error {
	if at := webPage.FindIndex(data); at != nil {
		return &Error{
			File: filename, Line: 1 + bytes.Count(data[:at[1]], []byte("\n")), Msg: "is a web page, not a manifest",
			Hint: `download the file itself; on GitHub, use the "Raw" button`,
		}
	}
	if bytes.HasPrefix(data, []byte(`{\rtf`)) {
		return &Error{File: filename, Line: 1, Msg: "is a rich text (RTF) file, not a manifest", Hint: "save it as plain text"}
	}
	return nil
}

// template matches Helm template syntax. ConfigMaps can hold templates for other programs, so a
// match only matters on a line that fails to parse.
var template = regexp.MustCompile(`\{\{-?\s*(?:\.(?:Values|Release|Chart|Capabilities|Files|Template)\b|(?:include|template|toYaml|tpl|if|range|with|end|define|else)\b|/\*|\$)`)

// explainParseError returns a more helpful error than err if the cause is easy to overlook. It
// recognizes web pages, Markdown, unrendered Helm templates, and characters that only look like YAML
// syntax.
func explainParseError(filename string, data []byte, err error) error {
	var parseErr *Error
	if !errors.As(err, &parseErr) {
		return err
	}
	if other := detectRichText(filename, data); other != nil {
		return other
	}
	n := 0
	for line := range bytes.Lines(data) {
		n++
		at := n == parseErr.Line
		// A line elsewhere may be part of a string, unless the error is in the syntax.
		mayBeCause := at || parseErr.Object == "" && parseErr.Path == ""
		if mayBeCause && fence.Match(line) {
			return &Error{File: filename, Line: n, Msg: "is a Markdown code fence, not YAML", Hint: "keep only the lines inside the code block"}
		}
		if mayBeCause && misplacedNoBreak.Match(line) {
			return &Error{File: filename, Line: n, Msg: "has a non-breaking space, probably copied from a web page", Hint: "replace it with an ordinary space"}
		}
		if mayBeCause && template.Match(line) {
			return &Error{
				File: filename, Line: n, Msg: "is an unrendered Helm template",
				Hint: "render the chart first: helm template NAME CHART | skein apply -f -",
			}
		}
		if idx := bytes.IndexFunc(line, lookalike); at && idx >= 0 && parseErr.Hint == "" {
			r, _ := utf8.DecodeRune(line[idx:])
			parseErr.Hint = fmt.Sprintf("line %d contains %+q, which is invisible or only looks like a quote or dash; retype the line", n, r)
		}
	}
	return err
}

// lookalike reports whether r is invisible or is a typographic substitute for a quote, dash or
// space.
func lookalike(r rune) bool {
	return strings.ContainsRune("“”„‘’‚–—\u00ad\u200b\u200c\u200d\u2060\ufeff"+noBreak, r)
}

// otherFormat recognizes files for other tools that are often kept next to manifests. It returns
// empty strings for anything else.
func otherFormat(doc *value) (msg, hint string) {
	kind, version := doc.at("kind"), doc.at("apiVersion")
	kustomize := version != nil && strings.HasPrefix(version.text, "kustomize.config.k8s.io/")
	has := func(name string, want shape) bool { v := doc.at(name); return v != nil && v.shape == want }
	switch {
	case kustomize, kind == nil && (has("resources", list) || has("bases", list) || has("patches", list) || has("configMapGenerator", list)):
		return "is a kustomization file, not a manifest", "build it first: kustomize build DIR | skein apply -f -; without kustomize: kubectl " +
			"kustomize DIR | skein apply -f -"
	case kind != nil:
		return "", ""
	case has("services", mapping):
		return "is a Compose file, not a manifest", "run \"skein apply -f FILE\" to convert and apply a Compose file"
	case version != nil && has("name", text) && doc.at("version") != nil:
		return "is a Helm chart definition, not a manifest", "render the chart first: helm template NAME CHART | skein apply -f -"
	}
	return "", ""
}
