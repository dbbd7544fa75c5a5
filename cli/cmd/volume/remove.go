package volume

import (
	"bufio"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// removeVolumes deletes claims with their data.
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
		fmt.Fprintf(s.Stderr, "The data of %s in namespace %s will be gone for good, also what is kept of earlier claims of that name. Type yes to go on: ",
			strings.Join(names, ", "), cluster.Namespace)
		if line, _ := bufio.NewReader(s.Stdin).ReadString('\n'); strings.TrimSpace(line) != "yes" { // no answer is none
			return clierr.Failed("", "nothing was deleted")
		}
	}
	var failures []error
	for _, name := range names { // one after the other: a refused one holds up no other
		answer, err := cluster.RemoveVolumes(c.Context, &skeinv1.RemoveVolumesRequest{Namespace: cluster.Namespace, Claims: []string{name}, Now: c.Bool("now")})
		if client.IsUnimplemented(err) {
			err = clierr.Failed("skein delete pvc "+name+", and then: skein delete pv, with the name that \"skein volume ls\" shows", "the leader has an older build, which cannot do this in one step")
		}
		if err != nil {
			failures = append(failures, err)
			continue
		}
		s.Warn(answer.GetWarnings())
		for _, one := range answer.GetRemoved() {
			PrintRemoved(s, one)
		}
	}
	return clierr.Join(failures)
}

// removeRemains removes what a node has kept of a claim's data since it was lost, and nothing else.
func removeRemains(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, node string) error {
	claim, err := oneClaim(c)
	if err != nil {
		return err
	}
	if c.Bool("now") {
		return clierr.Usage("", "--remains and --now exclude each other: what a node has kept is removed at once")
	}
	_, err = cluster.RemoveRemains(c.Context, &skeinv1.RemoveRemainsRequest{Namespace: cluster.Namespace, Claim: claim, Node: node})
	if client.IsUnimplemented(err) {
		err = clierr.Failed("upgrade it, or leave them: they go after seven days", "the leader has an older build, which cannot remove remains")
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(s.Stdout, "removed what node %s had kept of persistentvolumeclaim/%s; its data stays\n", textutil.Sanitize(node), textutil.Sanitize(claim))
	return nil
}

// PrintRemoved says what has become of the data of a claim that was deleted.
func PrintRemoved(s *cmdutil.Session, one *skeinv1.RemovedVolume) {
	text := "its data is being removed"
	switch {
	case one.GetVolume() == "":
		text = "it had no data yet"
	case one.GetAtRisk():
		text = s.Qualify("until its data is removed, \"skein volume undelete " + textutil.Sanitize(one.GetClaim()) + "\" brings it back")
	case one.GetKeptUntil() > 0:
		text = s.Qualify("its data is kept until " + dateOf(one.GetKeptUntil()) + ", for \"skein volume undelete " + textutil.Sanitize(one.GetClaim()) + "\"")
	}
	fmt.Fprintf(s.Stdout, "volume %s deleted: %s\n", textutil.Sanitize(one.GetClaim()), text)
}
