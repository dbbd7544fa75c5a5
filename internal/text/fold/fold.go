// Package fold shortens a list of messages in which one cause repeats itself for many projects. It
// shows the first of the similar messages in full, so that its commands can be pasted, and names the
// subjects of the others.
//
// Folding is only for people. Machine-readable output has every message.
package fold

import (
	"fmt"
	"slices"
	"strings"
)

const (
	// Similar messages are folded if they concern minNamespaces, or if there are minMessages.
	minNamespaces = 4
	minMessages   = 10

	maxNames = 10 // in a summary
)

// A Message is one line of a list.
type Message struct {
	Text string
	// Class keeps similar messages apart, such as problems with different causes.
	Class string
}

// Messages returns messages that have the same Class.
func Messages(texts []string) []Message {
	messages := make([]Message, len(texts))
	for i, text := range texts {
		messages[i].Text = text
	}
	return messages
}

// A Group is a message that is shown, and those that are folded into it. Both are indexes.
type Group struct {
	First  int
	Others []int
	// Summary describes Others, as in "2 more like this: blog/db, wiki/db". It is empty if there are none.
	Summary string
}

// Groups folds the similar messages, and otherwise keeps their order. Messages are similar if they
// differ only in names, times and amounts. A message that names no namespace is never folded.
func Groups(messages []Message, isNamespace func(string) bool) []Group {
	subjects := make([]subject, len(messages))
	keys := make([]Message, len(messages))
	similar := map[Message][]int{}
	for i, m := range messages {
		subjects[i] = subjectOf(m.Text, isNamespace)
		if subjects[i].namespace != "" {
			keys[i] = Message{Text: wording(m.Text, subjects[i].namespace), Class: m.Class}
			similar[keys[i]] = append(similar[keys[i]], i)
		}
	}

	folded := map[Message]bool{}
	for key, members := range similar {
		folded[key] = len(members) >= minMessages || len(namespacesOf(members, subjects)) >= minNamespaces
	}

	var groups []Group
	for i, key := range keys {
		switch members := similar[key]; {
		case !folded[key]:
			groups = append(groups, Group{First: i})
		case members[0] == i:
			groups = append(groups, Group{First: i, Others: members[1:], Summary: summarize(members[1:], subjects)})
		}
	}
	return groups
}

// summarize names the subjects of some messages, or only their namespaces if there are many.
func summarize(members []int, subjects []subject) string {
	var names []string
	for _, i := range members {
		names = append(names, subjects[i].name)
	}
	names = distinct(names)
	if len(names) <= maxNames {
		return fmt.Sprintf("%d more like this: %s", len(members), strings.Join(names, ", "))
	}

	namespaces := namespacesOf(members, subjects)
	list := strings.Join(namespaces, ", ")
	if more := len(namespaces) - maxNames; more > 1 {
		list = fmt.Sprintf("%s and %d others", strings.Join(namespaces[:maxNames], ", "), more)
	}
	return fmt.Sprintf("%d more like this, in %s", len(members), list)
}

func namespacesOf(members []int, subjects []subject) []string {
	var namespaces []string
	for _, i := range members {
		namespaces = append(namespaces, subjects[i].namespace)
	}
	return distinct(namespaces)
}

func distinct(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}
