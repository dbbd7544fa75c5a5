package cmdutil

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// clusterFlags are those that say which cluster is meant. A token is not told again.
var clusterFlags = []string{"context", "server", "ca", "socket"}

// ClusterArgs are the flags with which a command line has chosen its cluster, as a command after it
// needs them.
func ClusterArgs(globals []string) string {
	var chosen strings.Builder
	for _, word := range globals {
		name, value, _ := strings.Cut(strings.TrimPrefix(word, "--"), "=")
		if value != "" && slices.Contains(clusterFlags, name) {
			chosen.WriteString(" --" + name + " " + textutil.ShellQuote(value))
		}
	}
	return chosen.String()
}

// elsewhere are the verbs that ask no cluster, or that somebody else is to use, whose contexts have
// other names.
var elsewhere = []string{"completion", "convert", "ctx", "help", "token"}

// quotedCommands finds where those begin that a text has between quotation marks, bareCommands
// those of a hint that needs none.
var (
	quotedCommands = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`("|&& |\| )skein (-n|[a-z][a-z-]*)`) })
	bareCommands   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(^|: |, or |&& )skein (-n|[a-z][a-z-]*)`) })
)

// sameWay has the commands that a text proposes lead to the cluster that flags have chosen, when
// they are typed as they stand.
func (s *Session) sameWay(text string) string { return s.chooseAgain(quotedCommands(), text) }

func (s *Session) chooseAgain(commands *regexp.Regexp, text string) string {
	if s.ClusterArgs == "" {
		return text
	}
	return commands.ReplaceAllStringFunc(text, func(found string) string {
		at := strings.LastIndex(found, "skein ") + len("skein")
		if slices.Contains(elsewhere, found[at+1:]) {
			return found
		}
		return found[:at] + s.ClusterArgs + found[at:]
	})
}

// QualifyHint is the same of what to run next, which may be a command without quotation marks.
func (s *Session) QualifyHint(text string) string {
	text = s.Qualify(text)
	if strings.HasPrefix(text, "usage: ") || strings.HasSuffix(text, " --help") {
		return text
	}
	return s.chooseAgain(bareCommands(), text)
}

// commands finds those that a message proposes, each up to where it ends.
var commands = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\bskein ([a-z-]+)( [^";&|)]*)?`) })

// ofNamespaces are the verbs whose objects are in a namespace, unless their kind is in none.
var ofNamespaces = []string{
	"annotate", "attach", "autoscale", "cp", "create", "delete", "describe", "edit", "events", "exec", "explain", "expose", "get", "label", "logs", "patch",
	"port-forward", "restart", "rollout", "run", "runs", "scale", "set", "top", "volume", "wait",
}

// ofProjects are the verbs that find the namespace of a Compose file by themselves.
var ofProjects = []string{"apply", "convert", "diff", "down", "ps"}

// whereNamespace are the flags that say which namespace is meant.
var whereNamespace = []string{"-n", "--namespace", "-A", "--all-namespaces"}

// QualifyIn has the commands that a message proposes lead to the same cluster, and name a namespace
// if they would look into another one when they are typed as they stand.
func (s *Session) QualifyIn(namespace, text string) string {
	return s.sameWay(s.WithNamespace(namespace, text))
}

func (s *Session) WithNamespace(namespace, text string) string {
	if namespace == "" || namespace == s.DefaultNamespace || s.DefaultNamespace == "" {
		return text
	}
	return commands().ReplaceAllStringFunc(text, func(command string) string {
		if at := strings.LastIndex(command, " skein "); at >= 0 { // "skein …, or skein …"
			return s.WithNamespace(namespace, command[:at]) + " " + s.WithNamespace(namespace, command[at+1:])
		}
		words := strings.Fields(command)
		verb := words[1]
		if !slices.Contains(ofNamespaces, verb) && !(s.NamespaceSet && slices.Contains(ofProjects, verb)) || len(words) == 2 && verb != "events" {
			return command
		}
		if len(words) > 2 && verb != "set" { // which has an image, of no namespace, for a verb
			if kind, _, _ := strings.Cut(words[2], "/"); resource.LookupKind(kind).ClusterScoped {
				return command
			}
		}
		for _, word := range words[2:] {
			if word == "--" {
				break
			}
			if slices.Contains(whereNamespace, word) {
				return command
			}
		}
		return "skein -n " + textutil.ShellQuote(namespace) + strings.TrimPrefix(command, "skein")
	})
}

// Qualify is the same for the namespace that this command line has been about.
func (s *Session) Qualify(text string) string {
	if s.Cluster == nil {
		return s.sameWay(text)
	}
	return s.QualifyIn(s.Cluster.Namespace, text)
}

// HintUpdate says how the line that made an object changes it.
func (s *Session) HintUpdate() string {
	if len(s.Trailing) > 0 { // words of a program
		return "put \"--dry-run -o yaml\" before \"--\" in the same line, and \"| skein apply -f -\" behind it"
	}
	return "put \"--dry-run -o yaml | skein apply -f -\" behind the same line"
}

// NoteMissingNamespace says of one in which nothing was found that it is not there at all, which may be
// a typing error.
func (s *Session) NoteMissingNamespace(c *cli.Context, name string) {
	if c.Bool("all-namespaces") {
		return
	}
	err := resource.Lookup(c.Context, s.Cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: name})
	if connect.CodeOf(err) != connect.CodeNotFound {
		return
	}
	fmt.Fprintf(s.Stderr, "warning: there is no namespace %q\n", textutil.Sanitize(name))
	if hint := clierr.From(err).Hint; strings.HasPrefix(hint, "did you mean ") {
		fmt.Fprintf(s.Stderr, "hint: %s\n", textutil.Sanitize(hint))
	}
}
