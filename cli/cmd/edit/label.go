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
		Category:  cmdutil.GroupManage,
		Usage:     "set or remove labels",
		ArgsUsage: "(KIND NAME… | KIND -l SELECTOR | KIND --all | -f FILE) KEY=VALUE… KEY-…",
		UsageText: `skein label node n1 disk=ssd
skein label node/n1 disk=nvme --overwrite
skein label pod web-1 tier-  remove the label
skein label pods -l app=web tier=front`,
		Flags:  metadataFlags("labels"),
		Action: func(c *cli.Context) error { return setMetadata(s, c, metadataKind{"labels", "a label", "labelled"}) },
	}
}

func NewAnnotateCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "annotate",
		Category:  cmdutil.GroupManage,
		Usage:     "set or remove annotations",
		ArgsUsage: "(KIND NAME… | KIND -l SELECTOR | KIND --all | -f FILE) KEY=VALUE… KEY-…",
		UsageText: `skein annotate deploy/web owner=anna
skein annotate deploy web owner=ben --overwrite
skein annotate deploy web owner-  remove the annotation
skein annotate deploy --all owner=anna`,
		Description: "Annotating a Deployment does not annotate its Pods, whose annotations come from the Pod template.",
		Flags:       metadataFlags("annotations"),
		Action: func(c *cli.Context) error {
			return setMetadata(s, c, metadataKind{"annotations", "an annotation", "annotated"})
		},
	}
}

func metadataFlags(kind string) []cli.Flag {
	overwrite := &cli.BoolFlag{Name: "overwrite", Usage: "overwrite existing " + kind + " that have a different value"}
	return append(append(cmdutil.TargetFlags(), cmdutil.AllFlags()...), overwrite, cmdutil.ResultFormatFlag(), cmdutil.DryRunFlag())
}

// metadataKind describes either labels or annotations.
type metadataKind struct{ field, noun, action string }

func setMetadata(s *cmdutil.Session, c *cli.Context, kind metadataKind) error {
	var objects []string
	values := map[string]any{} // a nil value removes the key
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
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "%s requires a key", kind.noun)
	}
	if len(values) == 0 {
		return clierr.MissingArg(c, kind.noun)
	}
	targets, err := target.Resolve(s, c, objects)
	if err != nil {
		return err
	}
	var failures []error
	for _, ref := range targets.Refs {
		applied, err := patch.Edit(s, c, targets.Cluster, ref, func(object map[string]any) (map[string]any, error) {
			if !c.Bool("overwrite") {
				if err := kind.refuseOverwrite(object, ref, values); err != nil {
					return nil, err
				}
			}
			return map[string]any{"metadata": map[string]any{kind.field: values}}, nil
		})
		if err != nil {
			failures = append(failures, clierr.ForObject(err, len(targets.Refs) > 1))
			if client.IsTransient(err) || c.Context.Err() != nil {
				break
			}
			continue // try the remaining objects
		}
		action := kind.action
		if applied.GetAction() == "unchanged" {
			action = "unchanged"
		}
		s.PrintResult(c, applied.GetObject(), action+cmdutil.DryRunNote(c))
	}
	return clierr.Join(append(failures, listing.PrintChanged(s, c, targets.Cluster)))
}

func (m metadataKind) refuseOverwrite(object map[string]any, ref *skeinv1.ObjectRef, values map[string]any) error {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		current, ok := output.Field(object, "metadata", m.field, key).(string)
		if key == "skein.dev/voter" && current == "true" {
			continue // the cluster computes this value; no user has set it
		}
		if ok && values[key] != nil && values[key] != current {
			return clierr.Failed("add --overwrite to replace it", "%s already has %s %s=%s; nothing was changed", resource.FormatRef(ref), strings.TrimPrefix(strings.TrimPrefix(m.noun, "a "), "an "), key, current)
		}
	}
	return nil
}
