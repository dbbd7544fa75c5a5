package fold

import (
	"regexp"
	"strings"
)

// A subject is the namespace or the object that a message is about.
type subject struct {
	namespace string
	name      string // NAMESPACE or NAMESPACE/NAME
}

// word matches a word, a name, a path or an image, without the punctuation that follows it.
var word = regexp.MustCompile(`[\w/~.][\w/~.:@%+=-]*[\w/%]|\w`)

// subjectOf returns the first namespace or NAMESPACE/NAME in a text, or the zero value.
func subjectOf(text string, isNamespace func(string) bool) subject {
	for _, name := range word.FindAllString(text, -1) {
		if namespace, _, _ := strings.Cut(name, "/"); isNamespace(namespace) {
			return subject{namespace: namespace, name: name}
		}
	}
	return subject{}
}

// blank replaces the details of a message.
const blank = "_"

var (
	// detail matches the words that are details wherever they are. Plain numbers, such as exit
	// codes, and the names of nodes are not, because they tell causes apart.
	detail = regexp.MustCompile(strings.Join([]string{
		`[/:]`,                       // an object, a path, an image or a time of day
		`^\d+[^\d]`,                  // a date, a duration or a size
		`-[a-z0-9]{10}-[a-z0-9]{5}$`, // a Deployment's Pod
	}, "|"))

	// named matches a name that only its position identifies.
	named = regexp.MustCompile(`\b(claim|service|skein volume \w+) [a-z0-9][\w.-]*`)
	// names matches a list of names in parentheses.
	names = regexp.MustCompile(`\([a-z0-9_.-]+(, [a-z0-9_.-]+)*( and \d+ more)?\)`)
	// exits matches how often a container has exited, which only depends on when it began to.
	exits = regexp.MustCompile(`\bhas exited (once|twice|\d+ times)\b`)
	// blanks matches a list of details.
	blanks = regexp.MustCompile(`_(, _)*( and \d+ more)?`)
)

// wording returns a message about a namespace without its details.
func wording(text, namespace string) string {
	text = word.ReplaceAllStringFunc(text, func(w string) string {
		if w == namespace || detail.MatchString(w) {
			return blank
		}
		return w
	})
	text = named.ReplaceAllString(text, "$1 "+blank)
	text = names.ReplaceAllString(text, "("+blank+")")
	text = exits.ReplaceAllString(text, "has exited "+blank)
	return blanks.ReplaceAllString(text, blank)
}
