package image

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func imageVerbs(s *cmdutil.Session) []*cli.Command {
	return []*cli.Command{
		{
			Name: "ls", Aliases: []string{"list"}, Usage: "list the images on the nodes",
			UsageText: `skein image ls
skein image ls -o wide          with the nodes that have them`,
			Flags:  append(cmdutil.OutputFlags(), &cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "and then every change, until Ctrl-C"}),
			Action: s.Action(listImages),
		},
		{
			Name: "pull", ArgsUsage: "IMAGE", Usage: "pull an image before Pods need it",
			UsageText: `skein image pull nginx:1.27               to one node; others take it from there
skein image pull nginx:1.27 --all         to all of them
skein image pull nginx:1.27 --node n2`,
			Flags: []cli.Flag{
				&cli.StringSliceFlag{Name: "node", Usage: "to this `NODE`; may be given more than once"},
				&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "to every node that is ready"},
			},
			Action: s.Action(pullImage),
		},
		{
			Name: "push", ArgsUsage: "NAME[:TAG]", Usage: "upload an image to the cluster without a registry",
			UsageText: `skein image push app:v3                   from this machine's docker or podman
skein image push app:v3 -f app.tar        from what "docker save" wrote
docker save app:v3 | skein image push app:v3 -f -`,
			Description: "Only layers that no node has are sent, and the image is kept on two nodes. The file is the output of \"docker save\", or a tar with an OCI layout; plain or gzip.",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "the `FILE`, or - for standard input"},
				&cli.StringFlag{Name: "node", Usage: "the `NODE` to keep it on; else any"},
			},
			Action: s.Action(pushImage),
		},
		{
			Name: "rm", ArgsUsage: "IMAGE...", Usage: "remove images from all nodes",
			UsageText: `skein image rm web:v1
skein image rm web:v1 --force    though Pods use it: they run on with what they have`,
			Flags:  []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "though Pods or Deployments use it"}},
			Action: s.Action(removeImages),
		},
		{
			Name: "prune", Usage: "remove images that no Pod or Deployment uses",
			UsageText: `skein image prune --dry-run
skein image prune --older-than 168h     unused for a week
skein image prune --all                 also what could not be pulled again`,
			Flags: []cli.Flag{
				&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "also the last two copies of pushed and imported images"},
				&cli.DurationFlag{Name: "older-than", Usage: "those alone that were not used for this `TIME`"},
				&cli.BoolFlag{Name: "dry-run", Usage: "only say which"},
			},
			Action: s.Action(pruneImages),
		},
	}
}

func listImages(s *cmdutil.Session, c *cli.Context) error {
	format := c.String("output")
	if c.Bool("watch") || c.Bool("quiet") || format != "" && format != "wide" {
		return listing.ListKind(s, c, "images")
	}
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	answer, err := cluster.ListImages(c.Context, &skeinv1.ListImagesRequest{Wide: format == "wide", NoHeaders: c.Bool("no-headers")})
	if err != nil {
		return err
	}
	tellSilent(s, answer.GetSilent())
	if len(answer.GetImages()) == 0 {
		fmt.Fprintln(s.Stderr, "no images")
		return nil
	}
	for line := range strings.Lines(string(answer.GetText())) {
		fmt.Fprintln(s.Stdout, textutil.Sanitize(strings.TrimRight(line, " \n")))
	}
	return nil
}

func tellSilent(s *cmdutil.Session, nodes []string) {
	if len(nodes) > 0 {
		fmt.Fprintf(s.Stderr, "note: no answer from %s\n", textutil.Sanitize(strings.Join(nodes, ", ")))
	}
}

func pullImage(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "an image")
	}
	if c.NArg() > 1 {
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	stream, err := cluster.PullImage(c.Context, &skeinv1.PullImageRequest{
		Reference: c.Args().First(), Nodes: c.StringSlice("node"), All: c.Bool("all"),
	})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()
	progress := output.NewProgress(s.Stderr, s.ErrTTY, s.Columns)
	var errs []error
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return clierr.Join(errs)
		}
		if err != nil {
			return err
		}
		pull := msg.GetPull()
		progress.UpdatePulls(pull.GetNode(), []*skeinv1.ImagePull{pull})
		switch {
		case !pull.GetDone():
		case pull.GetError() != "":
			errs = append(errs, clierr.Failed("see that the name is right, and that the node may pull it", "node %s: %s", textutil.Sanitize(pull.GetNode()), textutil.Sanitize(pull.GetError())))
		default:
			fmt.Fprintf(s.Stdout, "%s is on %s\n", textutil.Sanitize(pull.GetImage()), textutil.Sanitize(pull.GetNode()))
		}
	}
}

func removeImages(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "an image")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	for _, ref := range c.Args().Slice() {
		answer, err := cluster.RemoveImage(c.Context, &skeinv1.RemoveImageRequest{Reference: ref, Force: c.Bool("force")})
		if err != nil {
			return err
		}
		tellSilent(s, answer.GetSilent())
		var nodes []string
		for _, n := range answer.GetNodes() {
			nodes = append(nodes, n.GetNode())
		}
		where := "no node had it"
		if len(nodes) > 0 {
			where = "from " + strings.Join(nodes, ", ")
		}
		fmt.Fprintf(s.Stdout, "%s removed (%s)\n", textutil.Sanitize(ref), textutil.Sanitize(where))
	}
	return nil
}

func pruneImages(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	answer, err := cluster.PruneImages(c.Context, &skeinv1.PruneImagesRequest{
		All: c.Bool("all"), OlderThanMs: c.Duration("older-than").Milliseconds(), DryRun: c.Bool("dry-run"),
	})
	if err != nil {
		return err
	}
	tellSilent(s, answer.GetSilent())
	verb := "removed"
	if c.Bool("dry-run") {
		verb = "would be removed"
	}
	var n int
	var bytes int64
	for _, node := range answer.GetNodes() {
		for _, img := range node.GetImages() {
			n++
			bytes += img.GetSize()
			fmt.Fprintf(s.Stdout, "%s  %s  %s %s\n", textutil.Sanitize(node.GetNode()), textutil.Sanitize(strings.Join(img.GetReferences(), ", ")), textutil.Megabytes(img.GetSize()), verb)
		}
	}
	if n == 0 {
		fmt.Fprintln(s.Stderr, "nothing to remove: all images are needed, or could not be had again")
		return nil
	}
	fmt.Fprintf(s.Stdout, "%d %s, %s\n", n, verb, textutil.Megabytes(bytes))
	return nil
}
