package listing

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// SendPatch changes an object or, with --dry-run, has the change checked. What the object would be
// is noted where -o asks for it, and [PrintChanged] prints it.
func SendPatch(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, request *skeinv1.PatchRequest) (*skeinv1.PatchResponse, error) {
	if !c.Bool("dry-run") {
		return cluster.Patch(c.Context, request)
	}
	if format := c.String("output"); format != "" && format != "name" {
		var err error
		if request.Format, _, err = output.ParseFormat(format); err != nil {
			return nil, err
		}
	}
	response, err := cluster.Patch(c.Context, &skeinv1.PatchRequest{Object: request.GetObject(), DryRun: request})
	if len(response.GetDocument()) > 0 {
		s.Previews = append(s.Previews, &skeinv1.GetResponse{Document: response.GetDocument()})
	}
	return response, err
}

// PrintChanged prints what was changed, as "skein get" does: one object, or a list of several.
func PrintChanged(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) error {
	refs, answers := s.Changed, s.Previews
	if s.Changed, s.Previews = nil, nil; len(refs) == 0 {
		return nil
	}
	format, shape, err := output.ParseFormat(c.String("output"))
	if err != nil {
		return err
	}
	l := &listing{session: s, Format: format, shape: shape, header: true, several: len(refs) > 1}
	if len(answers) > 0 {
		return l.Print(answers, nil)
	}
	var requests []*skeinv1.GetRequest
	for _, ref := range refs {
		request := &skeinv1.GetRequest{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: format}
		answer, err := cluster.Get(c.Context, request)
		if err != nil {
			return err
		}
		requests, answers = append(requests, request), append(answers, answer)
	}
	return l.Print(answers, requests)
}
