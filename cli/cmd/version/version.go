// Package version implements the version command.
package version

import (
	"encoding/json"
	"fmt"
	"runtime"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "version",
		Category: cmdutil.GroupCluster,
		Usage:    "show the CLI and agent versions",
		UsageText: `skein version
skein version --client  do not contact the cluster`,
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "client", Usage: "show only the CLI version"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: json"},
		},
		Action: s.Action(runVersion),
	}
}

// versions is the output of "version -o json".
type versions struct {
	Client clientInfo  `json:"client"`
	Server *serverInfo `json:"server,omitempty"`
}

type clientInfo struct {
	Version   string `json:"version"`
	GoVersion string `json:"goVersion"`
	Platform  string `json:"platform"`
}

type serverInfo struct {
	Version     string `json:"version"`
	GoVersion   string `json:"goVersion"`
	RuncVersion string `json:"runcVersion"`
	Node        string `json:"node"`
	Leader      string `json:"leader"`
}

func runVersion(s *cmdutil.Session, c *cli.Context) error {
	asJSON, err := cmdutil.WantJSON(c)
	if err != nil {
		return err
	}
	all := versions{Client: clientInfo{Version: s.Version, GoVersion: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}}
	var serverErr error
	if !c.Bool("client") {
		all.Server, serverErr = serverVersion(s, c)
	}
	if asJSON {
		raw, err := json.Marshal(all)
		if err != nil {
			return fmt.Errorf("encode versions: %w", err)
		}
		document, err := output.IndentJSON(raw)
		if err != nil {
			return err
		}
		_, err = s.Stdout.Write(document)
		return clierr.Join([]error{serverErr, err})
	}
	fmt.Fprintf(s.Text(), "skein   %s, %s, %s\n", all.Client.Version, all.Client.GoVersion, all.Client.Platform)
	if all.Server != nil {
		leader := all.Server.Leader
		if leader == "" {
			leader = "none"
		}
		fmt.Fprintln(s.Text(), textutil.Sanitize(fmt.Sprintf("skeind  %s, %s, runc %s, on %s (leader: %s)",
			all.Server.Version, all.Server.GoVersion, all.Server.RuncVersion, all.Server.Node, leader)))
	}
	return serverErr
}

func serverVersion(s *cmdutil.Session, c *cli.Context) (*serverInfo, error) {
	cluster, err := s.Connect(c)
	if err != nil {
		return nil, err
	}
	resp, err := cluster.Version(c.Context, &skeinv1.VersionRequest{})
	if err != nil {
		return nil, err
	}
	return &serverInfo{
		Version: resp.GetVersion(), GoVersion: resp.GetGoVersion(), RuncVersion: resp.GetRuncVersion(),
		Node: resp.GetNode(), Leader: resp.GetLeader(),
	}, nil
}
