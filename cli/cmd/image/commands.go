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
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func subcommands(s *cmdutil.Session) []*cli.Command {
	return []*cli.Command{
		{
			Name: "ls", Aliases: []string{"list"}, Usage: "list the images on the nodes",
			UsageText: `skein image ls
skein image ls -o wide  also show which nodes have each image`,
			Flags:  append(cmdutil.OutputFlags(), &cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "watch for changes until Ctrl-C"}),
			Action: s.Action(listImages),
		},
		{
			Name: "pull", ArgsUsage: "IMAGE", Usage: "pull an image before Pods need it",
			UsageText: `skein image pull nginx:1.27        to one node, which serves the others
skein image pull nginx:1.27 --all  to every node
skein image pull nginx:1.27 --node n2`,
			Flags: []cli.Flag{
				&cli.StringSliceFlag{Name: "node", Usage: "pull to `NODE`; may be repeated"},
				&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "pull to every ready node"},
				cmdutil.QuietFlag(),
			},
			Action: s.Action(pullImage),
		},
		{
			Name: "push", ArgsUsage: "NAME[:TAG]", Usage: "upload an image to the cluster without a registry",
			UsageText: `skein image push app:v3             from the local Docker or Podman
skein image push app:v3 -f app.tar  from a "docker save" archive
docker save app:v3 | skein image push app:v3 -f -`,
			Description: "Only layers that are missing from the cluster are uploaded, and the image is stored on two " +
				"nodes. The file is the output of \"docker save\" or a tar archive with an OCI layout, " +
				"optionally compressed with gzip. With a token for one namespace, only that namespace gets " +
				"the image.",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "read the image from `FILE`, or - for standard input"},
				&cli.StringFlag{Name: "node", Usage: "store the image on `NODE` (default: any node)"},
				cmdutil.QuietFlag(),
			},
			Action: s.Action(pushImage),
		},
		{
			Name: "rm", ArgsUsage: "IMAGE...", Usage: "remove images from all nodes",
			UsageText: `skein image rm web:v1
skein image rm web:v1 --force  even if in use; running Pods are unaffected`,
			Flags: []cli.Flag{
				&cli.BoolFlag{Name: "force", Usage: "remove the image even if Pods or Deployments use it"},
				cmdutil.QuietFlag(),
			},
			Action: s.Action(removeImages),
		},
		{
			Name: "prune", Usage: "remove images that no Pod or Deployment uses",
			UsageText: `skein image prune --dry-run
skein image prune --older-than 168h  only images unused for a week
skein image prune --all              include images that cannot be pulled`,
			Flags: []cli.Flag{
				&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "also remove pushed and imported images completely (by default, two copies are kept)"},
				&cli.DurationFlag{Name: "older-than", Usage: "remove only images that have been unused for `DURATION`"},
				&cli.BoolFlag{Name: "dry-run", Usage: "list the images without removing them"},
			},
			Action: s.Action(pruneImages),
		},
		expireCommand(s),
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
	resp, err := cluster.ListImages(c.Context, &skeinv1.ListImagesRequest{Namespace: cluster.Namespace, Wide: format == "wide", NoHeaders: c.Bool("no-headers")})
	if err != nil {
		return err
	}
	noteUnreachable(s, resp.GetSilent())
	if len(resp.GetImages()) == 0 {
		fmt.Fprintln(s.Stderr, "no images")
		return nil
	}
	for line := range strings.Lines(string(resp.GetText())) {
		fmt.Fprintln(s.Stdout, textutil.Sanitize(strings.TrimRight(line, " \n")))
	}
	return nil
}

func noteUnreachable(s *cmdutil.Session, nodes []string) {
	if len(nodes) > 0 {
		fmt.Fprintf(s.Stderr, "note: no response from %s\n", textutil.Sanitize(strings.Join(nodes, ", ")))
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
	progress := s.NewProgress()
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
			errs = append(errs, clierr.Failed("check that the image name is correct and that the node can access the registry", "node %s: %s", textutil.Sanitize(pull.GetNode()), textutil.Sanitize(pull.GetError())))
		default:
			fmt.Fprintf(s.Text(), "%s is on %s\n", textutil.Sanitize(pull.GetImage()), textutil.Sanitize(pull.GetNode()))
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
		bar := s.NewBar(ref)
		bar.Describe("removing")
		resp, err := cluster.RemoveImage(c.Context, &skeinv1.RemoveImageRequest{Reference: ref, Namespace: cluster.Namespace, Force: c.Bool("force")})
		bar.Clear()
		if err != nil {
			return err
		}
		noteUnreachable(s, resp.GetSilent())
		var nodes []string
		for _, n := range resp.GetNodes() {
			nodes = append(nodes, n.GetNode())
		}
		where := "no node had it"
		if len(nodes) > 0 {
			where = "from " + strings.Join(nodes, ", ")
		}
		fmt.Fprintf(s.Text(), "%s removed (%s)\n", textutil.Sanitize(ref), textutil.Sanitize(where))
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
	resp, err := cluster.PruneImages(c.Context, &skeinv1.PruneImagesRequest{
		All: c.Bool("all"), OlderThanMs: c.Duration("older-than").Milliseconds(), DryRun: c.Bool("dry-run"),
	})
	if err != nil {
		return err
	}
	noteUnreachable(s, resp.GetSilent())
	action := "removed"
	if c.Bool("dry-run") {
		action = "would be removed"
	}
	var n int
	var bytes int64
	for _, node := range resp.GetNodes() {
		for _, img := range node.GetImages() {
			n++
			bytes += img.GetSize()
			fmt.Fprintf(s.Text(), "%s  %s  %s %s\n", textutil.Sanitize(node.GetNode()), textutil.Sanitize(strings.Join(img.GetReferences(), ", ")), textutil.Megabytes(img.GetSize()), action)
		}
	}
	switch {
	case n > 0:
		fmt.Fprintf(s.Text(), "%d %s, %s\n", n, action, textutil.Megabytes(bytes))
	case c.Bool("all"):
		fmt.Fprintln(s.Stderr, "nothing to remove: every image is in use or is kept for an undo")
	default:
		fmt.Fprintln(s.Stderr, "nothing to remove: every image is in use, is kept for an undo, or is not available from a registry")
		fmt.Fprintln(s.Stderr, `hint: "skein image prune --all --dry-run" also lists unused images that were pushed, built or moved from Docker`)
	}
	return nil
}
