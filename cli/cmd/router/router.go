// Package router implements the commands that inspect and configure the HTTP router.
package router

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "router",
		Category: cmdutil.GroupCluster,
		Usage:    "inspect and configure the router that serves Ingresses",
		Subcommands: []*cli.Command{
			{
				Name: "status", Usage: "show the router's status on each node",
				UsageText: "skein router status\nskein router status -o json",
				Description: "The router runs on every node while an Ingress exists. ERRORS counts responses with a " +
					"status of 500 or above. \"skein describe router default\" shows the settings.",
				Flags:  []cli.Flag{&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: json"}},
				Action: s.Action(runStatus),
			},
			logsCommand(s),
			setCommand(s),
			shareCommand(s),
			caCommand(s),
			renewCommand(s),
		},
	}
}

// read decodes a cluster-scoped object into out, and reports whether the object exists.
func read(c *cli.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef, out any) (bool, error) {
	resp, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: ref.GetKind(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON})
	if connect.CodeOf(err) == connect.CodeNotFound {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := json.Unmarshal(resp.GetDocument(), out); err != nil {
		return false, fmt.Errorf("decode response: %w", err)
	}
	return true, nil
}

// nodeRouter is one element of the JSON output of "router status".
type nodeRouter struct {
	Node        string   `json:"node"`
	Status      string   `json:"status"`
	Message     string   `json:"message,omitempty"`
	PID         int64    `json:"pid,omitempty"`
	Listeners   []string `json:"listeners,omitempty"`
	Connections int64    `json:"connections"`
	Requests    uint64   `json:"requests"`
	Errors      uint64   `json:"errors"`
}

func runStatus(s *cmdutil.Session, c *cli.Context) error {
	asJSON, err := cmdutil.WantJSON(c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	resp, err := cluster.ListRouters(c.Context, &skeinv1.ListRoutersRequest{})
	if err != nil {
		return err
	}
	s.WarnStale(resp.GetAgeMs(), resp.GetNote())
	var rows [][]string
	var messages []string
	routers := []nodeRouter{}
	for _, r := range resp.GetRouters() {
		routers = append(routers, nodeRouter{
			r.GetNode(), r.GetStatus(), r.GetMessage(), r.GetPid(), r.GetListeners(), r.GetConnections(), r.GetRequests(), r.GetErrors(),
		})
		row := []string{r.GetNode(), r.GetStatus(), "-", "-", "-", "-", textutil.OrNone(formatListeners(r.GetListeners()))}
		if r.GetPid() != 0 {
			copy(row[2:], []string{
				strconv.FormatInt(r.GetPid(), 10), strconv.FormatInt(r.GetConnections(), 10),
				strconv.FormatUint(r.GetRequests(), 10), strconv.FormatUint(r.GetErrors(), 10),
			})
		}

		rows = append(rows, row)
		if r.GetMessage() != "" {
			messages = append(messages, r.GetNode()+": "+r.GetMessage())
		}
	}
	if asJSON {
		encoder := json.NewEncoder(s.Stdout)
		encoder.SetIndent("", "    ")
		return encoder.Encode(map[string]any{"hosts": resp.GetSites(), "nodes": routers})
	}
	table := output.Table{Columns: []string{"NODE", "STATUS", "PID", "CONNECTIONS", "REQUESTS", "ERRORS", "LISTENING"}}
	if err := table.Print(s.Text(), true, rows); err != nil {
		return err
	}
	if len(messages) > 0 {
		fmt.Fprintf(s.Text(), "\n%s\n", textutil.Sanitize(s.Qualify(strings.Join(messages, "\n"))))
	}
	if resp.GetSites() == 0 {
		fmt.Fprintf(s.Stderr, "note: %s\n", s.Qualify(`the router starts when the first Ingress is created; see "skein expose --help"`))
	}
	return nil
}

// formatListeners joins addresses for a table. A port that is open on all IPv4 and IPv6 addresses
// is listed once, as *:PORT.
func formatListeners(listeners []string) string {
	var out []string
	for _, address := range listeners {
		port := address[strings.LastIndexByte(address, ':')+1:]
		v4 := "0.0.0.0:" + port
		v6 := "[::]:" + port
		switch {
		case address == v4 && slices.Contains(listeners, v6):
			out = append(out, "*:"+port)
		case address != v6 || !slices.Contains(listeners, v4):
			out = append(out, address)
		}
	}
	return strings.Join(out, ",")
}
