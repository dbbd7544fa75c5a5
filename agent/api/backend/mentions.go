package backend

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// hidden replaces the names that a caller may not see.
const hidden = "(hidden)"

// mentions match the forms in which a message may name something in another namespace. A message
// that uses any other form reveals the name. Quotes and line breaks may be escaped for JSON.
type mentions struct {
	command   *regexp.Regexp // skein … -n NAMESPACE …
	namespace *regexp.Regexp // [NOUN NAME in|of] namespace NAMESPACE, or -n NAMESPACE
	path      *regexp.Regexp // [KIND/]NAMESPACE/[KIND/]NAME
}

var mentionForms = sync.OnceValue(func() mentions {
	const (
		label = `[a-z0-9](?:[a-z0-9-]*[a-z0-9])?`
		name  = label + `(?:\.` + label + `)*`
		quote = `(?:\\?")?`
	)
	return mentions{
		command:   regexp.MustCompile(`(?:skein|kubectl) (?:[^"\\\n]*? )??-n (` + label + `)[^"\\\n]*`),
		namespace: regexp.MustCompile(`(?:([A-Za-z]+)([ /]` + quote + `)((?:\*\.)?` + name + `)(` + quote + ` (?:in|of) ))?((?:[Nn]amespace|-n) ` + quote + `)(` + label + `)`),
		path:      regexp.MustCompile(`(claim |belongs to |^|[\s"(,]|\\n)(` + label + `)((?:/` + name + `)+)`),
	}
})

// A redactor hides what belongs to namespaces other than own.
type redactor struct {
	store *state.Store
	own   []string
}

func (r redactor) redact(text string) string {
	forms := mentionForms()
	text = replace(forms.command, text, func(m []string) string {
		if r.isForeign(m[1]) {
			return hidden // the arguments name objects
		}
		return m[0]
	})
	text = replace(forms.namespace, text, func(m []string) string {
		noun, name := m[1], m[3]
		if !r.isForeign(m[6]) {
			return m[0]
		}
		if _, isKind := object.Lookup(strings.ToLower(noun)); isKind || noun == "host" || noun == "claim" || noun == "quota" {
			name = hidden
		}
		return noun + m[2] + name + m[4] + m[5] + hidden
	})
	return replace(forms.path, text, func(m []string) string {
		before := m[1]
		first := m[2]
		rest := strings.Split(m[3][1:], "/")
		kind, isKind := object.Lookup(first)
		isKind = isKind && first == kind.Singular
		switch {
		case isKind && len(rest) > 1 && r.isForeign(rest[0]):
			return before + first + "/" + hidden
		case isKind && !r.isNamespaceOf(first, rest[len(rest)-1], kind.Name):
		case r.isForeign(first), len(before) > 2 && !slices.Contains(r.own, first): // a volume outlives its claim's namespace
			return before + hidden
		}
		return m[0]
	})
}

func (r redactor) isForeign(namespace string) bool {
	_, exists := r.store.Get(state.Key{Kind: object.KindNamespace, Name: namespace})
	return exists && !slices.Contains(r.own, namespace)
}

// isNamespaceOf reports whether the word in "job/NAME" refers to another namespace rather than to
// the kind.
func (r redactor) isNamespaceOf(word, name, kind string) bool {
	isOwn := func(namespace string) bool {
		_, ok := r.store.Get(state.Key{Kind: kind, Namespace: namespace, Name: name})
		return ok
	}
	return r.isForeign(word) && !slices.ContainsFunc(r.own, isOwn) &&
		slices.ContainsFunc(r.store.List(state.AllKinds, word, ""), func(row *state.Row) bool { return row.Key.Name == name })
}

// replace replaces each match of re with the result of f for its groups.
func replace(re *regexp.Regexp, text string, f func(groups []string) string) string {
	return re.ReplaceAllStringFunc(text, func(match string) string { return f(re.FindStringSubmatch(match)) })
}
