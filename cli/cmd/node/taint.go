package node

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/patch"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

func NewTaintCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "taint",
		Category:  cmdutil.GroupNodes,
		Usage:     "add or remove node taints",
		ArgsUsage: "nodes (NAME… | -l SELECTOR | --all) KEY[=VALUE]:EFFECT… KEY[:EFFECT]-…",
		UsageText: `# Keep new Pods off the node unless they tolerate the taint
skein taint nodes n1 team=data:NoSchedule

# Also evict running Pods that do not tolerate it
skein taint nodes n1 team=data:NoExecute

# Schedule such Pods on the node only as a last resort
skein taint nodes n1 team=data:PreferNoSchedule

# Remove the taint
skein taint nodes n1 team-`,
		Flags: []cli.Flag{
			cmdutil.SelectorFlag(),
			&cli.BoolFlag{Name: "all", Usage: "select all nodes"},
			&cli.BoolFlag{Name: "overwrite", Usage: "replace the value of a taint with the same key and effect"},
		},
		Action: s.Action(runTaint),
	}
}

// taintChange adds a taint to a node or removes one.
type taintChange struct {
	key, value, effect string // an empty effect matches all effects
	remove             bool
}

var taintEffects = []string{"NoSchedule", "PreferNoSchedule", "NoExecute"}

// parseTaint parses a taint argument. ok is false if arg is an object name.
func parseTaint(arg string) (t taintChange, ok bool, err error) {
	text, remove := strings.CutSuffix(arg, "-")
	if !remove && !strings.ContainsAny(text, "=:") {
		return t, false, nil
	}
	text, t.effect, _ = strings.Cut(text, ":")
	t.key, t.value, _ = strings.Cut(text, "=")
	t.remove = remove
	switch {
	case t.key == "":
		return t, true, clierr.Usage("for example, team=data:NoSchedule", "taint %q has no key", arg)
	case t.effect == "" && !remove:
		return t, true, clierr.Usage("use "+text+":NoSchedule, or another effect: "+strings.Join(taintEffects[1:], ", "), "taint %q is missing an effect", arg)
	case t.effect != "" && !slices.Contains(taintEffects, t.effect):
		return t, true, clierr.Usage("valid effects are "+strings.Join(taintEffects, ", "), "unknown taint effect %q", t.effect)
	}
	return t, true, nil
}

func runTaint(s *cmdutil.Session, c *cli.Context) error {
	var objects []string
	var changes []taintChange
	for _, arg := range c.Args().Slice() {
		change, isTaint, err := parseTaint(arg)
		if err != nil {
			return err
		}
		if isTaint {
			changes = append(changes, change)
		} else {
			objects = append(objects, arg)
		}
	}
	if len(changes) == 0 {
		return clierr.MissingArg(c, "a taint")
	}
	if len(objects) > 0 && !strings.Contains(objects[0], "/") && resource.LookupKind(objects[0]).Names[0] != "node" {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "only nodes can be tainted, not %q", objects[0])
	}
	targets, err := target.Resolve(s, c, objects)
	if err != nil {
		return err
	}
	var failures []error
	for _, ref := range targets.Refs {
		ref.Kind = resource.LookupKind(ref.GetKind()).Names[0]
		if ref.GetKind() != "node" {
			return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "only nodes can be tainted, not %s", resource.FormatRef(ref))
		}
		action := "untainted"
		applied, err := patch.Edit(s, c, targets.Cluster, ref, func(object map[string]any) (map[string]any, error) {
			taints, _ := output.Field(object, "spec", "taints").([]any)
			for _, change := range changes {
				var err error
				if taints, err = change.apply(taints, resource.FormatRef(ref), c.Bool("overwrite")); err != nil {
					return nil, err
				}
				if !change.remove {
					action = "tainted"
				}
			}
			var list any
			if len(taints) > 0 {
				list = taints
			}
			return map[string]any{"spec": map[string]any{"taints": list}}, nil
		})
		if err != nil {
			failures = append(failures, clierr.ForObject(err, len(targets.Refs) > 1))
			if client.IsTransient(err) || c.Context.Err() != nil {
				break
			}
			continue
		}
		if applied.GetAction() == "unchanged" {
			action = "unchanged"
		}
		fmt.Fprintf(s.Text(), "%s %s\n", textutil.Sanitize(resource.FormatRef(applied.GetObject())), action)
	}
	return clierr.Join(failures)
}

// apply returns a node's taints with the change applied.
func (t taintChange) apply(taints []any, node string, overwrite bool) ([]any, error) {
	matches := func(existing any) bool {
		return output.Field(existing, "key") == t.key && (t.effect == "" || output.Field(existing, "effect") == t.effect)
	}
	i := slices.IndexFunc(taints, matches)
	switch {
	case t.remove && i < 0:
		return nil, clierr.Failed(`run "skein describe `+node+`" to list the node's taints`, "%s has no taint %s; nothing was changed", node, t)
	case t.remove:
		return slices.DeleteFunc(slices.Clone(taints), matches), nil
	}
	taint := map[string]any{"key": t.key, "effect": t.effect}
	if t.value != "" {
		taint["value"] = t.value
	}
	if i < 0 {
		return append(slices.Clone(taints), taint), nil
	}
	if current, _ := output.Field(taints[i], "value").(string); current != t.value && !overwrite {
		old := taintChange{key: t.key, value: current, effect: t.effect}
		return nil, clierr.Failed("add --overwrite to replace it", "%s already has taint %s; nothing was changed", node, old)
	}
	taints = slices.Clone(taints)
	taints[i] = taint
	return taints, nil
}

func (t taintChange) String() string {
	text := t.key
	if t.value != "" {
		text += "=" + t.value
	}
	if t.effect != "" {
		text += ":" + t.effect
	}
	return text
}
