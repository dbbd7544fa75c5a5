package manifest

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// What people bring is not always what they mean to bring: a text out of a blog or a
// chat, a file of another program. This file tells what it is, or reads past it.

// fence is a line of Markdown around a text that somebody copied with it. At the start
// of a line it can be no part of a manifest.
var fence = regexp.MustCompile("(?m)^```[A-Za-z]*[ \t\r]*$")

// unfenced blanks such lines, so that all others keep their numbers.
func unfenced(data []byte) []byte {
	if !bytes.Contains(data, []byte("```")) {
		return data
	}
	return fence.ReplaceAll(data, nil)
}

// asMeant is a text of one or more files, each as whoever saved it meant it. One file
// says nothing of another: what is read past in one must be no part of any other.
func asMeant(data []byte, starts []int32) []byte {
	var out, file []byte
	next, number := 0, int32(0)
	for line := range bytes.Lines(data) {
		number++
		if next < len(starts) && number >= starts[next] {
			next++
			out, file = append(out, fileAsMeant(file)...), nil
		}
		file = append(file, line...)
	}
	return append(out, fileAsMeant(file)...)
}

// fileAsMeant leaves alone what can be read as it is, or in no way.
func fileAsMeant(data []byte) []byte {
	for _, meant := range [][]byte{withPlainSpaces(data), insideFences(data)} {
		if meant == nil {
			continue
		}
		if err := parse("", data, ""); err == nil {
			return data
		}
		if err := parse("", meant, ""); err == nil {
			return meant
		}
	}
	return data
}

// manifestHead is how every manifest begins, in YAML and in JSON, also one that cannot be
// read as a whole.
var manifestHead = regexp.MustCompile(`(?m)^\W*(?:apiVersion|kind)["']?[ \t]*:|["'](?:apiVersion|kind)["'][ \t]*:`)

// insideFences is what stands between such lines, the rest blanked: somebody copied
// the words around it too. It is nil where there are none, and where the rest is more
// than words: a manifest there would be dropped.
func insideFences(data []byte) []byte {
	if !bytes.Contains(data, []byte("```")) {
		return nil
	}
	var out, words []byte
	inside := false
	for line := range bytes.Lines(data) {
		switch {
		case fence.Match(line):
			inside = !inside
			out = append(out, "---\n"...)
		case inside:
			out = append(out, line...)
		default:
			words = append(words, line...)
			out = append(out, '\n')
		}
	}
	if manifestHead.Match(words) {
		return nil
	}
	return out
}

// withLineFeeds ends lines as others do where a program ends them with a carriage
// return alone.
func withLineFeeds(data []byte) []byte {
	if bytes.IndexByte(data, '\n') >= 0 {
		return data
	}
	return bytes.ReplaceAll(data, []byte("\r"), []byte("\n"))
}

// noBreak are spaces of web pages and word processors, which YAML takes for letters.
const noBreak = "\u00a0\u2007\u202f"

// spaced are the places where such a space can only be meant as a space: before a
// line's first letter, behind a key or a dash, and at the end.
var spaced = regexp.MustCompile(`(?m)^[ ` + noBreak + `]*(?:-[ ` + noBreak + `]+)*[\w./-]+:[ ` + noBreak + `]+|^[ ` + noBreak + `]+|[ ` + noBreak + `]+\r?$`)

// withPlainSpaces puts spaces there, nil if there is nothing to put right.
func withPlainSpaces(data []byte) []byte {
	if !bytes.ContainsAny(data, noBreak) {
		return nil
	}
	return spaced.ReplaceAllFunc(data, func(found []byte) []byte {
		return bytes.Map(func(r rune) rune {
			if strings.ContainsRune(noBreak, r) {
				return ' '
			}
			return r
		}, found)
	})
}

// inCurlyQuotes reports whether a text stands as a whole between quotes that word
// processors and web pages put in the place of plain ones. YAML takes them for letters.
func inCurlyQuotes(text string) bool {
	first, n := utf8.DecodeRuneInString(text)
	last, _ := utf8.DecodeLastRuneInString(text[n:])
	return strings.ContainsRune("“”„‘’‚", first) && strings.ContainsRune("“”‘’", last)
}

// webPage is how a web page begins, as the first of several files too.
var webPage = regexp.MustCompile(`(?is)(?:\A|\n---[ \t\r]*\n)[\s\x{feff}]*(?:<\?xml[^>]*>\s*|<!--.*?-->\s*)*<(?:!doctype\s+html|html)\b`)

// otherText knows texts that hold a manifest as it looks, not as it is written.
func otherText(filename string, data []byte) *Error {
	if at := webPage.FindIndex(data); at != nil {
		return &Error{
			File: filename, Line: 1 + bytes.Count(data[:at[1]], []byte("\n")), Msg: "is a web page, not a manifest",
			Hint: "save the file that the page shows: on GitHub the button \"Raw\" leads to it",
		}
	}
	if bytes.HasPrefix(data, []byte(`{\rtf`)) {
		return &Error{File: filename, Line: 1, Msg: "is a text with fonts (RTF), not a manifest", Hint: "save it as plain text"}
	}
	return nil
}

// template is what Helm fills in. ConfigMaps hold templates of other programs, so it
// says something only of a line that cannot be read.
var template = regexp.MustCompile(`\{\{-?\s*(?:\.(?:Values|Release|Chart|Capabilities|Files|Template)\b|(?:include|template|toYaml|tpl|if|range|with|end|define|else)\b|/\*|\$)`)

// asSaved says of a manifest that cannot be read what the text is, or holds, that
// nobody sees: a web page, a template that Helm has yet to fill in, or letters that only
// look like signs of YAML.
func asSaved(filename string, data []byte, err error) error {
	var fault *Error
	if !errors.As(err, &fault) {
		return err
	}
	if other := otherText(filename, data); other != nil {
		return other
	}
	n := 0
	for line := range bytes.Lines(data) {
		n++
		at := n == fault.Line
		if (at || fault.Object == "" && fault.Path == "") && template.Match(line) {
			return &Error{
				File: filename, Line: n, Msg: "is a template of Helm, which has yet to fill it in",
				Hint: "apply what Helm makes of its chart: helm template NAME CHART | skein apply -f -",
			}
		}
		if odd := bytes.IndexFunc(line, lookalike); at && odd >= 0 && fault.Hint == "" {
			r, _ := utf8.DecodeRune(line[odd:])
			fault.Hint = fmt.Sprintf("line %d holds %+q, which only looks like a quote, a dash or nothing: type it anew", n, r)
		}
	}
	return err
}

// lookalike reports whether a letter is one that word processors and web pages put in
// the place of quotes, dashes and spaces, or that is not seen at all.
func lookalike(r rune) bool {
	return strings.ContainsRune("“”„‘’‚–—\u00ad\u200b\u200c\u200d\u2060\ufeff"+noBreak, r)
}

// otherFormat knows the files of other programs that lie beside manifests. It is ""
// of any other.
func otherFormat(doc *value) (msg, hint string) {
	kind, version := doc.at("kind"), doc.at("apiVersion")
	kustomize := version != nil && strings.HasPrefix(version.text, "kustomize.config.k8s.io/")
	has := func(name string, want shape) bool { v := doc.at(name); return v != nil && v.shape == want }
	switch {
	case kustomize, kind == nil && (has("resources", list) || has("bases", list) || has("patches", list) || has("configMapGenerator", list)):
		return "is for kustomize, which makes manifests of it", "apply what it makes: kustomize build FOLDER | skein apply -f -; without kustomize: kubectl kustomize FOLDER | skein apply -f -"
	case kind != nil:
		return "", ""
	case has("services", mapping):
		return "is a Compose file, not a manifest", "the command line converts it: skein apply -f FILE"
	case version != nil && has("name", text) && doc.at("version") != nil:
		return "describes a chart of Helm", "apply what Helm makes of it: helm template NAME CHART | skein apply -f -"
	}
	return "", ""
}
