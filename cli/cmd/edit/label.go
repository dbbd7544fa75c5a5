package edit

import (
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/patch"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewLabelCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "label",
		Category:  cmdutil.GroupChange,
		Usage:     "set or remove labels of objects",
		ArgsUsage: "(KIND NAME… | KIND -l SELECTOR | KIND --all | -f FILE) KEY=VALUE… KEY-…",
		UsageText: `skein label node n1 disk=ssd
skein label node/n1 disk=nvme --overwrite
skein label pod web-1 tier-           without it
skein label pods -l app=web tier=front`,
		Flags:  markFlags("labels"),
		Action: func(c *cli.Context) error { return mark(s, c, marks{"labels", "a label", "labelled"}) },
	}
}

func NewAnnotateCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "annotate",
		Category:  cmdutil.GroupChange,
		Usage:     "set or remove annotations of objects",
		ArgsUsage: "(KIND NAME… | KIND -l SELECTOR | KIND --all | -f FILE) KEY=VALUE… KEY-…",
		UsageText: `skein annotate deploy/web owner=anna
skein annotate deploy web owner=ben --overwrite
skein annotate deploy web owner-      without it
skein annotate deploy --all owner=anna`,
		Description: "This does not change the annotations of a Deployment's Pods, which are in its template.",
		Flags:       markFlags("annotations"),
		Action:      func(c *cli.Context) error { return mark(s, c, marks{"annotations", "an annotation", "annotated"}) },
	}
}

func markFlags(what string) []cli.Flag {
	overwrite := &cli.BoolFlag{Name: "overwrite", Usage: "replace " + what + " that have another value"}
	return append(append(cmdutil.TargetFlags(), cmdutil.AllFlags()...), overwrite, cmdutil.ResultFormatFlag(), cmdutil.DryRunFlag())
}

// marks are the labels or the annotations of objects.
type marks struct{ field, one, did string }

func mark(s *cmdutil.Session, c *cli.Context, what marks) error {
	var objects []string
	values := map[string]any{} // nil removes
	for _, arg := range c.Args().Slice() {
		if key, value, ok := strings.Cut(arg, "="); ok {
			values[key] = value
		} else if key, ok := strings.CutSuffix(arg, "-"); ok && (len(objects) > 0 || c.IsSet("filename")) {
			values[key] = nil
		} else {
			objects = append(objects, arg)
		}
	}
	if _, empty := values[""]; empty {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "%s needs a key", what.one)
	}
	if len(values) == 0 {
		return clierr.MissingArg(c, what.one)
	}
	to, err := target.Resolve(s, c, objects)
	if err != nil {
		return err
	}
	var failures []error
	for _, ref := range to.Refs {
		applied, err := patch.Edit(s, c, to.Cluster, ref, func(object map[string]any) (map[string]any, error) {
			if !c.Bool("overwrite") {
				if err := what.refuseOverwrite(object, ref, values); err != nil {
					return nil, err
				}
			}
			return map[string]any{"metadata": map[string]any{what.field: values}}, nil
		})
		if err != nil {
			if failures = append(failures, clierr.ForObject(err, len(to.Refs) > 1)); client.IsTransient(err) || c.Context.Err() != nil {
				break
			}
			continue // the others may be there
		}
		did := what.did
		if applied.GetAction() == "unchanged" {
			did = "unchanged"
		}
		s.PrintResult(c, applied.GetObject(), did+cmdutil.DryRunNote(c))
	}
	return clierr.Join(append(failures, listing.PrintChanged(s, c, to.Cluster)))
}

func (m marks) refuseOverwrite(object map[string]any, ref *skeinv1.ObjectRef, values map[string]any) error {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		have, ok := output.Field(object, "metadata", m.field, key).(string)
		if key == "skein.dev/voter" && have == "true" {
			continue // shown of a node that votes, set by nobody
		}
		if ok && values[key] != nil && values[key] != have {
			return clierr.Failed("add --overwrite to replace it", "%s has %s %s=%s; nothing was changed", resource.FormatRef(ref), strings.TrimPrefix(strings.TrimPrefix(m.one, "a "), "an "), key, have)
		}
	}
	return nil
}
