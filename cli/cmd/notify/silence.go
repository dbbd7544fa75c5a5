package notify

import (
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func silence(s *cmdutil.Session, c *cli.Context) error {
	d, err := cmdutil.ParseDuration("--for", c.String("for"))
	if err != nil {
		return err
	}
	if d < time.Second {
		return clierr.Usage(`to end a silence, run "skein notify unsilence"`, "--for must be at least one second")
	}
	info, err := setSilence(s, c, d)
	if err != nil {
		return err
	}
	fmt.Fprintf(s.Text(), "%s is silenced until %s\n", scope(info), formatUnix(info.GetUntilUnix()))
	return nil
}

func unsilence(s *cmdutil.Session, c *cli.Context) error {
	info, err := setSilence(s, c, 0)
	if err != nil {
		return err
	}
	fmt.Fprintf(s.Text(), "%s is no longer silenced\n", scope(info))
	return nil
}

func setSilence(s *cmdutil.Session, c *cli.Context, d time.Duration) (*skeinv1.NotificationSilenceInfo, error) {
	kind, name, _ := strings.Cut(c.Args().First(), "/")
	switch {
	case c.Args().Present() && (kind == "" || name == ""):
		return nil, clierr.Usage("for example, node/n3, deploy/web or namespace/staging", "specify the object as KIND/NAME")
	case c.NArg() > 1:
		return nil, clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return nil, err
	}
	req := &skeinv1.SilenceNotificationsRequest{Seconds: int64(d / time.Second)}
	if c.Args().Present() {
		req.Object = &skeinv1.ObjectRef{Kind: kind, Namespace: cluster.Namespace, Name: name}
	} else if len(s.Namespaces) > 0 { // -n must not silence the whole cluster
		req.Object = &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.Namespace}
	}
	if kind == "note" && len(s.Namespaces) == 0 {
		req.Object.Namespace = "" // in all namespaces
	}
	resp, err := cluster.SilenceNotifications(c.Context, req)
	return resp.GetSilence(), err
}

func scope(x *skeinv1.NotificationSilenceInfo) string {
	switch namespace, object := textutil.Sanitize(x.GetNamespace()), textutil.Sanitize(x.GetObject()); {
	case object != "" && namespace != "":
		return object + " in namespace " + namespace
	case object != "":
		return object
	case namespace != "":
		return "namespace/" + namespace
	}
	return "the whole cluster"
}
