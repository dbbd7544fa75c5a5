// Package image implements the image commands.
package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/upload"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "image",
		Category: cmdutil.GroupImages,
		Usage:    "manage images",
		Subcommands: append(subcommands(s), []*cli.Command{
			{
				Name: "import", ArgsUsage: "FILE.tar|-", Usage: "import images from an archive",
				UsageText: `skein image import web.tar
docker save web:v1 | skein image import -
skein image import web.tar.gz --node n2  other nodes then fetch it from n2`,
				Description: "The file is the output of \"docker save\" or a tar archive with an OCI layout, optionally " +
					"compressed with gzip or zstd.",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "node", Usage: "store the image on `NODE` (default: any node)"},
					&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only image names, without progress"},
				},
				Action: s.Action(importImage),
			},
		}...),
	}
}

func importImage(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a file")
	}
	if c.NArg() > 1 {
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	file := s.Stdin
	var size int64
	if name := c.Args().First(); name != "-" {
		var err error
		if file, err = os.Open(name); err != nil {
			return clierr.Unreadable(err)
		}
		defer file.Close()
		if info, err := file.Stat(); err == nil {
			size = info.Size()
		}
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}

	archive := upload.NewReplay(file)
	defer archive.Close()
	var response *skeinv1.ImportImageResponse
	err = cluster.Repeat(c.Context, func(ctx context.Context) (err error) {
		bar := s.NewBar("sending")
		defer bar.Clear()

		response, err = sendArchive(ctx, cluster, io.TeeReader(archive, bar.Counter(size)), c.String("node"), bar)
		if err != nil && !archive.Rewind() {
			return client.Final(err)
		}
		return err
	})
	if err != nil {
		return err
	}

	upload.PrintWarnings(s, response)
	for _, reference := range response.GetReferences() {
		if c.Bool("quiet") {
			fmt.Fprintln(s.Stdout, textutil.Sanitize(reference))
		} else {
			fmt.Fprintf(s.Text(), "%s imported (%s, on %s)\n", textutil.Sanitize(reference), textutil.Megabytes(response.GetBytes()), textutil.Sanitize(response.GetNode()))
		}
	}
	return nil
}

func sendArchive(ctx context.Context, cluster *client.Cluster, r io.Reader, node string, bar *output.Bar) (*skeinv1.ImportImageResponse, error) {
	stream, err := cluster.ImportImage(ctx)
	if err != nil {
		return nil, err
	}

	err = sendChunks(r, node, stream.Send)
	bar.Describe(upload.Storing)
	if err != nil && !errors.Is(err, io.EOF) { // after io.EOF, CloseAndReceive returns the server's error
		return nil, err
	}
	return stream.CloseAndReceive()
}

func sendChunks(r io.Reader, node string, send func(*skeinv1.ImportImageRequest) error) error {
	buffer := make([]byte, upload.ChunkSize)
	for first := true; ; first = false {
		n, err := io.ReadFull(r, buffer)
		eof := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		if err != nil && !eof {
			return fmt.Errorf("read image: %w", err)
		}
		if n > 0 || first {
			if err := send(&skeinv1.ImportImageRequest{Chunk: buffer[:n], Node: node}); err != nil {
				return err
			}
		}
		if eof {
			return nil
		}
	}
}
