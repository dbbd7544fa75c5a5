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
		Category: cmdutil.GroupManage,
		Usage:    "update the environment, images or resources of workloads",
		Subcommands: []*cli.Command{setEnvCommand(s), {
			Name:      "image",
			Usage:     "update container images and wait for the rollout",
			ArgsUsage: "(KIND/NAME… | KIND -l SELECTOR | KIND --all | -f FILE) CONTAINER=IMAGE…",
			UsageText: `skein set image deploy/web web=nginx:1.28
skein set image deploy/web '*=nginx:1.28'  update every container`,
			Flags: slices.Concat(cmdutil.TargetFlags(), cmdutil.AllFlags(), []cli.Flag{
				cmdutil.ResultFormatFlag(), cmdutil.DryRunFlag(), &cli.BoolFlag{Name: "record", Usage: `record the command as the CHANGE-CAUSE in "skein rollout history"`},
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
			return clierr.Usage("", "%q: expected CONTAINER=IMAGE", arg)
		}
		images[container] = image
	}
	if len(images) == 0 {
		return clierr.MissingArg(c, "CONTAINER=IMAGE")
	}
	targets, err := target.ResolveServices(s, c, objects)
	if err != nil {
		return err
	}
	var changed []*skeinv1.Applied
	for _, ref := range targets.Refs {
		applied, err := patch.Edit(s, c, targets.Cluster, ref, func(object map[string]any) (map[string]any, error) {
			patch, err := imagePatch(object, ref, images)
			if err == nil && c.Bool("record") {
				cause := c.Command.HelpName + " " + strings.Join(c.Args().Slice(), " ") // omit flags, which may contain a token
				patch["metadata"] = map[string]any{"annotations": map[string]any{"kubernetes.io/change-cause": cause}}
			}
			return patch, err
		})
		if err != nil {
			return err
		}
		action := "image updated"
		if applied.GetAction() == "unchanged" {
			action = "unchanged"
		}
		s.PrintResult(c, applied.GetObject(), action+cmdutil.DryRunNote(c))
		changed = append(changed, applied)
	}
	return clierr.Join([]error{listing.PrintChanged(s, c, targets.Cluster), targets.Wait.All(c.Context, changed, false)})
}

// imagePatch returns a patch that sets the images of the template's containers. A merge patch
// replaces whole lists, so it includes every container.
func imagePatch(object map[string]any, ref *skeinv1.ObjectRef, images map[string]string) (map[string]any, error) {
	patch, pod, template := patch.PodSpec(object)
	used := map[string]bool{}
	var known []string
	for _, list := range []string{"containers", "initContainers"} {
		containers, _ := output.Field(template, list).([]any)
		for _, item := range containers {
			container, _ := item.(map[string]any)
			name, _ := container["name"].(string)
			known = append(known, name)
			for _, key := range []string{"*", name} {
				if image, ok := images[key]; ok {
					container["image"] = image
					used[key] = true
					pod[list] = containers
				}
			}
		}
	}
	for name := range images {
		if !used[name] {
			slices.Sort(known)
			return nil, clierr.Usage("available containers: "+strings.Join(known, ", "), "%s has no container %q", resource.FormatRef(ref), name)
		}
	}
	return patch, nil
}
