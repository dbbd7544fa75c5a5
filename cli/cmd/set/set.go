// Package set implements the set commands.
package set

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/patch"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "set",
		Category: cmdutil.GroupChange,
		Usage:    "change fields of objects",
		Subcommands: []*cli.Command{setEnvCommand(s), {
			Name:      "image",
			Usage:     "change the image of containers, and wait for the rollout",
			ArgsUsage: "(KIND/NAME… | KIND -l SELECTOR | KIND --all | -f FILE) CONTAINER=IMAGE…",
			UsageText: `skein set image deploy/web web=skein/demo:v2
skein set image deploy/web '*=skein/demo:v2'     in every container`,
			Flags: slices.Concat(cmdutil.TargetFlags(), cmdutil.AllFlags(), []cli.Flag{
				cmdutil.ResultFormatFlag(), cmdutil.DryRunFlag(), &cli.BoolFlag{Name: "record", Usage: "note the command as CHANGE-CAUSE of \"skein rollout history\""},
			}, cmdutil.WaitFlags()),
			Action: s.Action(setImage),
		}, setResourcesCommand(s)},
	}
}

func setImage(s *cmdutil.Session, c *cli.Context) error {
	var objects []string
	images := map[string]string{}
	for _, arg := range c.Args().Slice() {
		container, image, ok := strings.Cut(arg, "=")
		if !ok {
			objects = append(objects, arg)
			continue
		}
		if container == "" || image == "" {
			return clierr.Usage("", "%q: want CONTAINER=IMAGE", arg)
		}
		images[container] = image
	}
	if len(images) == 0 {
		return clierr.MissingArg(c, "CONTAINER=IMAGE")
	}
	to, err := target.ResolveServices(s, c, objects)
	if err != nil {
		return err
	}
	var changed []*skeinv1.Applied
	for _, ref := range to.Refs {
		applied, err := patch.Edit(s, c, to.Cluster, ref, func(object map[string]any) (map[string]any, error) {
			patch, err := imagePatch(object, ref, images)
			if err == nil && c.Bool("record") {
				cause := c.Command.HelpName + " " + strings.Join(c.Args().Slice(), " ") // without flags, which may hold a token
				patch["metadata"] = map[string]any{"annotations": map[string]any{"kubernetes.io/change-cause": cause}}
			}
			return patch, err
		})
		if err != nil {
			return err
		}
		did := "image updated"
		if applied.GetAction() == "unchanged" {
			did = "unchanged"
		}
		s.PrintResult(c, applied.GetObject(), did+cmdutil.DryRunNote(c))
		changed = append(changed, applied)
	}
	return clierr.Join([]error{listing.PrintChanged(s, c, to.Cluster), to.Wait.All(c.Context, changed, false)})
}

// imagePatch changes images of the template's containers. A merge patch replaces
// a list as a whole, so the list is sent back with all that it held.
func imagePatch(object map[string]any, ref *skeinv1.ObjectRef, images map[string]string) (map[string]any, error) {
	patch, pod, template := patch.PodSpec(object)
	used := map[string]bool{}
	var known []string
	for _, list := range []string{"containers", "initContainers"} {
		containers, _ := output.Field(template, list).([]any)
		for _, one := range containers {
			container, _ := one.(map[string]any)
			name, _ := container["name"].(string)
			known = append(known, name)
			for _, key := range []string{"*", name} {
				if image, ok := images[key]; ok {
					container["image"], used[key] = image, true
					pod[list] = containers
				}
			}
		}
	}
	for name := range images {
		if !used[name] {
			slices.Sort(known)
			return nil, clierr.Usage("its containers: "+strings.Join(known, ", "), "%s has no container %q", resource.FormatRef(ref), name)
		}
	}
	return patch, nil
}
