package edit

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/patch"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewPatchCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "patch",
		Category:  cmdutil.GroupManage,
		Usage:     "patch objects and wait until they are ready",
		ArgsUsage: "-p PATCH KIND NAME… | KIND/NAME… | -f FILE",
		UsageText: `skein patch deploy/web -p '{"spec":{"replicas":3}}'
skein patch deploy web -p 'spec:
    template: {spec: {containers: [{name: web, image: "nginx:1.28"}]}}'
skein patch deploy/web --type json \
    -p '[{"op":"remove","path":"/spec/template/spec/containers/0/args"}]'
skein patch svc web --type merge --patch-file ports.yaml

# Preview the result
skein patch deploy/web -p '{"spec":{"replicas":3}}' --dry-run -o yaml`,
		Description: "A strategic patch merges lists by item name, a merge patch (RFC 7386) replaces lists, and a " +
			"JSON patch (RFC 6902) lists operations. Each can be JSON or YAML. Custom objects default to " +
			"a merge patch.",
		Flags: append(append(cmdutil.ManifestFlags(),
			&cli.StringFlag{Name: "patch", Aliases: []string{"p"}, Usage: "`PATCH` to apply"},
			&cli.StringFlag{Name: "patch-file", Usage: "read the patch from `FILE`, or - for standard input"},
			&cli.StringFlag{Name: "type", Value: "strategic", Usage: "patch `TYPE`: strategic, merge or json"},
			cmdutil.ResultFormatFlag(), cmdutil.DryRunFlag(),
		), cmdutil.WaitFlags()...),
		Action: s.Action(runPatch),
	}
}

func runPatch(s *cmdutil.Session, c *cli.Context) error {
	text := []byte(c.String("patch"))
	if (len(text) == 0) == (c.String("patch-file") == "") {
		return clierr.MissingArg(c, "either --patch or --patch-file")
	}
	if file := c.String("patch-file"); file != "" {
		var err error
		if text, err = manifest.ReadFile(c.Context, s, file); err != nil {
			return err
		}
	}
	request := &skeinv1.PatchRequest{}
	switch kind := c.String("type"); kind {
	case "strategic":
		request.StrategicPatch = text
	case "merge":
		request.MergePatch = text
	case "json":
		request.JsonPatch = text
	default:
		return clierr.Usage("", "unknown --type %q: use strategic, merge or json", kind)
	}
	return patch.All(s, c, c.Args().Slice(), request, "patched")
}
