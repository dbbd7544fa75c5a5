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
		Category:  cmdutil.GroupMachines,
		Usage:     "keep Pods that do not tolerate it away from nodes",
		ArgsUsage: "nodes (NAME… | -l SELECTOR | --all) KEY[=VALUE]:EFFECT… KEY[:EFFECT]-…",
		UsageText: `skein taint nodes n1 team=data:NoSchedule        new Pods stay away
skein taint nodes n1 team=data:NoExecute         those that run there leave, too
skein taint nodes n1 team=data:PreferNoSchedule  others are placed there last
skein taint nodes n1 team-                       without it`,
		Flags: []cli.Flag{
			cmdutil.SelectorFlag(),
			&cli.BoolFlag{Name: "all", Usage: "all nodes"},
			&cli.BoolFlag{Name: "overwrite", Usage: "replace the value of a taint with the same key and effect"},
		},
		Action: s.Action(runTaint),
	}
}

// A taintChange adds a taint to a node, or removes it.
type taintChange struct {
	key, value, effect string // no effect: all of the key
	remove             bool
}

var taintEffects = []string{"NoSchedule", "PreferNoSchedule", "NoExecute"}

// parseTaint reads what may be a taint; ok is false if it is the name of an object.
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
		return t, true, clierr.Usage("write team=data:NoSchedule", "%q has no key", arg)
	case t.effect == "" && !remove:
		return t, true, clierr.Usage("write "+text+":NoSchedule, or another effect: "+strings.Join(taintEffects[1:], ", "), "the taint %q has no effect", arg)
	case t.effect != "" && !slices.Contains(taintEffects, t.effect):
		return t, true, clierr.Usage("effects are "+strings.Join(taintEffects, ", "), "%q is no effect of a taint", t.effect)
	}
	return t, true, nil
}

func runTaint(s *cmdutil.Session, c *cli.Context) error {
	var objects []string
	var changes []taintChange
	for _, arg := range c.Args().Slice() {
		change, is, err := parseTaint(arg)
		if err != nil {
			return err
		}
		if is {
			changes = append(changes, change)
		} else {
			objects = append(objects, arg)
		}
	}
	if len(changes) == 0 {
		return clierr.MissingArg(c, "a taint")
	}
	if len(objects) > 0 && !strings.Contains(objects[0], "/") && resource.LookupKind(objects[0]).Names[0] != "node" {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "only nodes have taints, not %q", objects[0])
	}
	to, err := target.Resolve(s, c, objects)
	if err != nil {
		return err
	}
	var failures []error
	for _, ref := range to.Refs {
		if ref.Kind = resource.LookupKind(ref.GetKind()).Names[0]; ref.GetKind() != "node" {
			return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "only nodes have taints, not %s", resource.FormatRef(ref))
		}
		did := "untainted"
		applied, err := patch.Edit(s, c, to.Cluster, ref, func(object map[string]any) (map[string]any, error) {
			taints, _ := output.Field(object, "spec", "taints").([]any)
			for _, change := range changes {
				var err error
				if taints, err = change.apply(taints, resource.FormatRef(ref), c.Bool("overwrite")); err != nil {
					return nil, err
				}
				if !change.remove {
					did = "tainted"
				}
			}
			var list any
			if len(taints) > 0 {
				list = taints
			}
			return map[string]any{"spec": map[string]any{"taints": list}}, nil
		})
		if err != nil {
			if failures = append(failures, clierr.ForObject(err, len(to.Refs) > 1)); client.IsTransient(err) || c.Context.Err() != nil {
				break
			}
			continue
		}
		if applied.GetAction() == "unchanged" {
			did = "unchanged"
		}
		fmt.Fprintf(s.Stdout, "%s %s\n", textutil.Sanitize(resource.FormatRef(applied.GetObject())), did)
	}
	return clierr.Join(failures)
}

// apply returns the taints of a node after a change.
func (t taintChange) apply(taints []any, node string, overwrite bool) ([]any, error) {
	same := func(one any) bool {
		return output.Field(one, "key") == t.key && (t.effect == "" || output.Field(one, "effect") == t.effect)
	}
	at := slices.IndexFunc(taints, same)
	switch {
	case t.remove && at < 0:
		return nil, clierr.Failed("see them with \"skein describe "+node+"\"", "%s has no taint %s; nothing was changed", node, t)
	case t.remove:
		return slices.DeleteFunc(slices.Clone(taints), same), nil
	}
	taint := map[string]any{"key": t.key, "effect": t.effect}
	if t.value != "" {
		taint["value"] = t.value
	}
	if at < 0 {
		return append(slices.Clone(taints), taint), nil
	}
	if have, _ := output.Field(taints[at], "value").(string); have != t.value && !overwrite {
		was := taintChange{key: t.key, value: have, effect: t.effect}
		return nil, clierr.Failed("add --overwrite to replace it", "%s has the taint %s; nothing was changed", node, was)
	}
	taints = slices.Clone(taints)
	taints[at] = taint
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
