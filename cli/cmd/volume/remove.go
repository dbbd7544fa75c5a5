package volume

import (
	"bufio"
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// removeVolumes deletes claims and their data.
func removeVolumes(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a claim")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	if node := c.String("remains"); node != "" {
		return removeRemains(s, c, cluster, node)
	}
	names := c.Args().Slice()
	if c.Bool("now") && !c.Bool("yes") && s.InTTY {
		fmt.Fprintf(s.Stderr, "This permanently deletes the data of %s in namespace %s, including data kept from earlier "+
			"claims with the same name. Type yes to continue: ",
			strings.Join(names, ", "), cluster.Namespace)
		if line, _ := bufio.NewReader(s.Stdin).ReadString('\n'); strings.TrimSpace(line) != "yes" { // a read error counts as no
			return clierr.Failed("", "nothing was deleted")
		}
	}
	var failures []error
	for _, name := range names { // one at a time, so that a failure does not block the others
		resp, err := cluster.RemoveVolumes(c.Context, &skeinv1.RemoveVolumesRequest{Namespace: cluster.Namespace, Claims: []string{name}, Now: c.Bool("now")})
		if connect.CodeOf(err) == connect.CodeNotFound {
			err = target.SuggestClaim(s, c, cluster, err, name)
		}
		if err != nil {
			failures = append(failures, err)
			continue
		}
		s.Warn(resp.GetWarnings())
		for _, removed := range resp.GetRemoved() {
			PrintRemoved(s, removed)
		}
	}
	return clierr.Join(failures)
}

// removeRemains deletes only the data that a failover left on a node.
func removeRemains(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, node string) error {
	claim, err := claimArg(c)
	if err != nil {
		return err
	}
	if c.Bool("now") {
		return clierr.Usage("", "--remains cannot be used with --now; data left by a failover is always deleted immediately")
	}
	_, err = cluster.RemoveRemains(c.Context, &skeinv1.RemoveRemainsRequest{Namespace: cluster.Namespace, Claim: claim, Node: node})
	if err != nil {
		return err
	}
	fmt.Fprintf(s.Text(), "removed the data left on node %s by a failover of persistentvolumeclaim/%s; the current data is unchanged\n", textutil.Sanitize(node), textutil.Sanitize(claim))
	return nil
}

// PrintRemoved prints what happens to the data of a deleted claim.
func PrintRemoved(s *cmdutil.Session, removed *skeinv1.RemovedVolume) {
	text := "its data is being removed"
	switch {
	case removed.GetVolume() == "":
		text = "it had no data yet"
	case removed.GetAtRisk():
		text = s.Qualify("run \"skein volume undelete " + textutil.Sanitize(removed.GetClaim()) + `" to recover its data before the data is removed`)
	case removed.GetKeptUntil() > 0:
		text = s.Qualify("its data is kept until " + formatDate(removed.GetKeptUntil()) + `; recover it with "skein volume undelete ` + textutil.Sanitize(removed.GetClaim()) + "\"")
	}
	fmt.Fprintf(s.Text(), "volume %s deleted: %s\n", textutil.Sanitize(removed.GetClaim()), text)
}
