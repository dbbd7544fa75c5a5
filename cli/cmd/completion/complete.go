package completion

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdline"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
)

// completionTimeout limits how long the shell waits for the names of live objects.
const completionTimeout = time.Second

// completeFiles is the directive that makes the shell script complete file names.
const completeFiles = ":files"

// completer finds the candidates for the word at the cursor. It tolerates errors in the words typed
// so far.
type completer struct {
	session *cmdutil.Session
	ctx     context.Context
	inv     *cmdline.Invocation
	word    string // the word being completed
}

// complete returns the candidates for the last of words.
func complete(ctx context.Context, s *cmdutil.Session, words []string) []string {
	if len(words) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	app := s.NewApp() // a separate tree, because s.App is running this command
	before, word := words[:len(words)-1], words[len(words)-1]
	k := &completer{session: s, ctx: ctx, word: word}
	if len(before) > 0 {
		if name, ok := flagAwaitingValue(app, before); ok {
			k.inv, _ = cmdline.Parse(app, before[:len(before)-1])
			return k.matching(k.values(app, name))
		}
	}
	k.inv, _ = cmdline.Parse(app, before)
	if slices.Contains(before, "--") {
		return []string{completeFiles}
	}
	if strings.HasPrefix(word, "-") {
		return k.matching(k.flags(app))
	}
	return k.matching(k.arguments(app))
}

// flagAwaitingValue returns the flag's name and true if the last word is a flag that still needs a
// value.
func flagAwaitingValue(app *cli.App, words []string) (string, bool) {
	last := words[len(words)-1]
	if !strings.HasPrefix(last, "-") || strings.Contains(last, "=") || last == "--" {
		return "", false
	}
	inv, _ := cmdline.Parse(app, words[:len(words)-1])
	tables := []map[string]cli.Flag{cmdline.FlagTable(app.Flags)}
	if len(inv.Path) > 0 {
		tables = append(tables, cmdline.FlagTable(inv.Leaf().Flags))
	}
	name := strings.TrimLeft(last, "-")
	if !strings.HasPrefix(last, "--") {
		name = name[len(name)-1:] // in a group such as -itc, only the last flag can take a value
	}
	for _, table := range tables {
		if f, ok := table[name]; ok && cmdline.TakesValue(f) {
			return f.Names()[0], true
		}
	}
	return "", false
}

func (k *completer) matching(candidates []string) []string {
	if slices.Contains(candidates, completeFiles) {
		return candidates
	}
	var found []string
	for _, candidate := range candidates {
		if strings.HasPrefix(candidate, k.word) {
			found = append(found, candidate)
		}
	}
	return found
}

func (k *completer) flags(app *cli.App) []string {
	flags := app.Flags
	if len(k.inv.Path) > 0 {
		flags = append(slices.Clone(k.inv.Leaf().Flags), flags...)
	}
	var found []string
	for _, f := range flags {
		if _, usage, ok := cmdline.DescribeFlag(f); ok {
			found = append(found, "--"+f.Names()[0]+"\t"+usage)
		}
	}
	return append(found, "--help\tshow help for this command")
}

// values returns the candidate values for the named flag.
func (k *completer) values(app *cli.App, name string) []string {
	switch name {
	case "namespace", "project-name":
		return k.names("namespaces")
	case "context":
		config, _ := client.LoadConfig()
		return client.ContextNames(config)
	case "node":
		return k.names("nodes")
	case "output":
		return k.outputs()
	case "sort-by":
		if k.command() != "top nodes" && k.command() != "top pods" {
			return []string{".metadata.creationTimestamp", ".metadata.name"}
		}
		return []string{"cpu", "memory"}
	case "type":
		if k.command() == "patch" {
			return []string{"json", "merge", "strategic"}
		}
		return []string{"ClusterIP", "NodePort"}
	case "protocol":
		return []string{"TCP", "UDP"}
	case "tls":
		if strings.HasPrefix(k.word, "secret/") {
			return k.kindOrObject(k.word)
		}
		return []string{"auto", "acme", "local", "off", "secret/"}
	case "role":
		return []string{"view", "edit", "admin"}
	case "image":
		return k.names("images")
	case "for":
		return k.kindOrObject(k.word)
	case "container":
		return k.containers()
	case "filename", "ca", "socket", "patch-file", "acme-ca-bundle":
		return []string{completeFiles}
	}
	return nil
}

// command returns the command typed so far, such as "top nodes".
func (k *completer) command() string { return strings.TrimPrefix(k.inv.Name(), "skein ") }

func (k *completer) outputs() []string {
	if len(k.inv.Path) > 0 && slices.Contains([]string{"version", "status", "create", "snapshot"}, k.inv.Leaf().Name) {
		return []string{"json"}
	}
	if len(k.inv.Path) > 0 && slices.Contains([]string{"run", "expose", "autoscale", "apply"}, k.inv.Leaf().Name) {
		return []string{"json", "name", "yaml"}
	}
	if k.command() == "delete" {
		return []string{"name"}
	}
	return []string{"custom-columns=", "json", "jsonpath=", "name", "wide", "yaml"}
}

// arguments returns candidates for a command name or for a command's arguments.
func (k *completer) arguments(app *cli.App) []string {
	commands := app.Commands
	if len(k.inv.Path) > 0 {
		commands = k.inv.Leaf().Subcommands
	}
	if len(commands) > 0 {
		var found []string
		for _, c := range commands {
			if !c.Hidden {
				found = append(found, c.Name+"\t"+c.Usage)
			}
		}
		return found
	}
	if len(k.inv.Path) == 0 {
		return nil
	}
	first := len(k.inv.Args) == 0
	switch name := k.inv.Name(); name {
	case "skein get", "skein describe", "skein delete", "skein label", "skein annotate", "skein edit", "skein patch", "skein wait":
		return k.kindOrObject(k.word)
	case "skein explain":
		return k.kindOrObject(k.word, "pod", "deploy", "node", "ingress")
	case "skein scale", "skein restart", "skein set image":
		return k.kindOrObject(k.word, "deploy")
	case "skein rollout status", "skein rollout history", "skein rollout undo", "skein rollout pause",
		"skein rollout resume", "skein rollout promote", "skein rollout abort":
		if first {
			return k.kindOrObject(k.word, "deploy")
		}
	case "skein autoscale":
		if first {
			return k.kindOrObject(k.word, "deploy")
		}
	case "skein expose":
		if first {
			return k.kindOrObject(k.word, "deploy", "pod")
		}
	case "skein logs":
		return append(k.workloadNames(), k.kindOrObject(k.word, "deploy")...)
	case "skein exec", "skein attach", "skein debug":
		if first {
			return k.workloadNames()
		}
	case "skein port-forward":
		if first {
			return append(k.workloadNames(), k.kindOrObject(k.word, "deploy", "svc")...)
		}
	case "skein cp":
		var prefixes []string
		for _, name := range k.workloadNames() {
			prefixes = append(prefixes, name+":/")
		}
		return append(prefixes, completeFiles)
	case "skein top nodes":
		return k.names("nodes")
	case "skein top pods":
		return k.names("pods")
	case "skein node drain", "skein node cordon", "skein node uncordon", "skein node rm", "skein drain", "skein cordon", "skein uncordon":
		return k.names("nodes")
	case "skein router renew":
		return slices.DeleteFunc(k.names("tlscertificates"), func(name string) bool { return strings.HasPrefix(name, "_") })
	case "skein router share":
		if !first {
			return k.names("namespaces")
		}
	case "skein token revoke":
		return k.tokens()
	case "skein ctx use", "skein ctx show", "skein ctx rm":
		config, _ := client.LoadConfig()
		return client.ContextNames(config)
	case "skein completion":
		return []string{"bash", "fish", "zsh"}
	case "skein image import":
		return []string{completeFiles}
	}
	return nil
}

// kindOrObject completes "KIND NAME", "KIND/NAME" and "KIND,KIND". If the parameter only lists any
// kinds, no other kinds are offered.
func (k *completer) kindOrObject(word string, only ...string) []string {
	if word, _, slash := strings.Cut(word, "/"); slash {
		var found []string
		for _, name := range k.names(word) {
			found = append(found, word+"/"+name)
		}
		return found
	}
	if len(k.inv.Args) > 0 && !strings.Contains(k.inv.Args[0], "/") && k.inv.Leaf().Name != "logs" {
		return k.names(k.inv.Args[0])
	}
	words := only
	if len(words) == 0 {
		for _, kind := range resource.Kinds {
			words = append(words, kind.Names...)
		}
		words = append(words, k.customKinds()...)
	}
	var found []string
	for _, candidate := range words {
		if len(only) > 0 || len(k.inv.Args) > 0 {
			candidate += "/"
		}
		found = append(found, candidate)
	}
	return found
}
