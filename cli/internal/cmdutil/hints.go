package cmdutil

import (
	"fmt"
	"io"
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

// clusterFlags are the flags that select a cluster. --token is left out so that it is never
// printed.
var clusterFlags = []string{"context", "server", "ca", "socket"}

// ClusterArgs returns the cluster flags among globals, formatted for insertion into a suggested
// command.
func ClusterArgs(globals []string) string {
	var args strings.Builder
	for _, word := range globals {
		name, value, _ := strings.Cut(strings.TrimPrefix(word, "--"), "=")
		if value != "" && slices.Contains(clusterFlags, name) {
			args.WriteString(" --" + name + " " + textutil.ShellQuote(value))
		}
	}
	return args.String()
}

// unqualifiedCommands lists the suggested commands to which cluster flags are never added. They
// either do not contact a cluster or are meant for another user, whose contexts have different
// names.
var unqualifiedCommands = []string{"completion", "convert", "ctx", "help", "token"}

// quotedCommands matches the start of a quoted command in a message. bareCommands matches the start
// of an unquoted command in a hint.
var (
	quotedCommands = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`("|&& |\| )skein (-[np]|[a-z][a-z-]*)`) })
	bareCommands   = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(^|: |, or |&& )skein (-n|[a-z][a-z-]*)`) })
)

// withClusterArgs adds this invocation's cluster flags to the quoted commands in text, so that a
// pasted command reaches the same cluster.
func (s *Session) withClusterArgs(text string) string {
	return s.insertClusterArgs(quotedCommands(), text)
}

// QualifyingWriter returns a writer that adds this invocation's cluster flags to the quoted commands in
// each message.
func (s *Session) QualifyingWriter(w io.Writer) io.Writer { return qualifyingWriter{s, w} }

type qualifyingWriter struct {
	session *Session
	next    io.Writer
}

func (w qualifyingWriter) Write(message []byte) (int, error) {
	if _, err := io.WriteString(w.next, w.session.withClusterArgs(string(message))); err != nil {
		return 0, err
	}
	return len(message), nil
}

func (s *Session) insertClusterArgs(commands *regexp.Regexp, text string) string {
	if s.ClusterArgs == "" {
		return text
	}
	return commands.ReplaceAllStringFunc(text, func(found string) string {
		i := strings.LastIndex(found, "skein ") + len("skein")
		if slices.Contains(unqualifiedCommands, found[i+1:]) {
			return found
		}
		return found[:i] + s.ClusterArgs + found[i:]
	})
}

// QualifyHint is like Qualify, but also handles the unquoted commands that hints may contain.
func (s *Session) QualifyHint(text string) string {
	text = s.Qualify(text)
	if strings.HasPrefix(text, "usage: ") || strings.HasSuffix(text, " --help") {
		return text
	}
	return s.insertClusterArgs(bareCommands(), text)
}

// commands matches each complete suggested command in a message.
var commands = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\bskein ([a-z-]+)( [^";&|)]*)?`) })

// namespacedCommands lists the commands that operate in a namespace, unless their kind is
// cluster-scoped.
var namespacedCommands = []string{
	"annotate", "attach", "autoscale", "cp", "create", "delete", "describe", "edit", "events", "exec", "explain", "expose", "get", "label", "logs", "patch",
	"port-forward", "restart", "rollout", "run", "runs", "scale", "set", "top", "volume", "wait",
}

// projectCommands lists the commands that derive their namespace from a Compose file.
var projectCommands = []string{"apply", "convert", "diff", "down", "ps"}

// namespaceFlags are the flags that select a namespace.
var namespaceFlags = []string{"-n", "--namespace", "-A", "--all-namespaces"}

// QualifyIn rewrites the suggested commands in text so that, when pasted, they reach the same
// cluster and the given namespace.
func (s *Session) QualifyIn(namespace, text string) string {
	return s.withClusterArgs(s.WithNamespace(namespace, text))
}

func (s *Session) WithNamespace(namespace, text string) string {
	if namespace == "" || namespace == s.DefaultNamespace || s.DefaultNamespace == "" {
		return text
	}
	return commands().ReplaceAllStringFunc(text, func(command string) string {
		if i := strings.LastIndex(command, " skein "); i >= 0 { // "skein …, or skein …"
			return s.WithNamespace(namespace, command[:i]) + " " + s.WithNamespace(namespace, command[i+1:])
		}
		words := strings.Fields(command)
		name := words[1]
		if !slices.Contains(namespacedCommands, name) && !(s.NamespaceSet && slices.Contains(projectCommands, name)) || len(words) == 2 && name != "events" {
			return command
		}
		if len(words) > 2 && name != "set" { // in "set image", image is a subcommand, not the cluster-scoped kind
			if kind, _, _ := strings.Cut(words[2], "/"); resource.LookupKind(kind).ClusterScoped {
				return command
			}
		}
		for _, word := range words[2:] {
			if word == "--" {
				break
			}
			namesProject := word == "-p" && slices.Contains(projectCommands, name)
			if namesProject || slices.Contains(namespaceFlags, word) {
				return command
			}
		}
		return "skein -n " + textutil.ShellQuote(namespace) + strings.TrimPrefix(command, "skein")
	})
}

// Qualify calls QualifyIn with this invocation's namespace.
func (s *Session) Qualify(text string) string {
	if s.Cluster == nil {
		return s.withClusterArgs(text)
	}
	return s.QualifyIn(s.Cluster.Namespace, text)
}

// HintUpdate explains how to turn the command that creates an object into one that updates it.
func (s *Session) HintUpdate() string {
	if len(s.Trailing) > 0 { // the command line ends with a program's arguments
		return `repeat the command, adding "--dry-run -o yaml" before "--" and appending "| skein apply -f -"`
	}
	return `repeat the command with "--dry-run -o yaml | skein apply -f -" at the end`
}

// NoteMissingNamespace prints a warning if the named namespace does not exist. Call it after a
// query has found nothing, because the cause may be a misspelled namespace.
func (s *Session) NoteMissingNamespace(c *cli.Context, name string) {
	if c.Bool("all-namespaces") {
		return
	}
	err := resource.Lookup(c.Context, s.Cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: name})
	if connect.CodeOf(err) != connect.CodeNotFound {
		return
	}
	fmt.Fprintf(s.Stderr, "warning: namespace %q does not exist\n", textutil.Sanitize(name))
	if hint := clierr.From(err).Hint; strings.HasPrefix(hint, "did you mean ") {
		fmt.Fprintf(s.Stderr, "hint: %s\n", textutil.Sanitize(hint))
	}
}
