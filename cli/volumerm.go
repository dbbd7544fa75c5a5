package cli

import (
	"bufio"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// removeVolumes deletes claims with their data.
func (s *session) removeVolumes(c *cli.Context) error {
	if !c.Args().Present() {
		return missing(c, "a claim")
	}
	cluster, err := s.connect(c)
	if err != nil {
		return err
	}
	if node := c.String("remains"); node != "" {
		return s.removeRemains(c, cluster, node)
	}
	names := c.Args().Slice()
	if c.Bool("now") && !c.Bool("yes") && s.inTTY {
		fmt.Fprintf(s.stderr, "The data of %s in namespace %s will be gone for good, also what is kept of earlier claims of that name. Type yes to go on: ",
			strings.Join(names, ", "), cluster.namespace)
		if line, _ := bufio.NewReader(s.stdin).ReadString('\n'); strings.TrimSpace(line) != "yes" { // no answer is none
			return failed("", "nothing was deleted")
		}
	}
	var failures []error
	for _, name := range names { // one after the other: a refused one holds up no other
		answer, err := cluster.RemoveVolumes(c.Context, &skeinv1.RemoveVolumesRequest{Namespace: cluster.namespace, Claims: []string{name}, Now: c.Bool("now")})
		if older(err) {
			err = failed("skein delete pvc "+name+", and then: skein delete pv, with the name that \"skein volume ls\" shows", "the leader has an older build, which cannot do this in one step")
		}
		if err != nil {
			failures = append(failures, err)
			continue
		}
		s.warn(answer.GetWarnings())
		for _, one := range answer.GetRemoved() {
			s.tellRemoved(one)
		}
	}
	return joinFailures(failures)
}

// removeRemains removes what a node has kept of a claim's data since it was lost, and nothing else.
func (s *session) removeRemains(c *cli.Context, cluster *cluster, node string) error {
	claim, err := oneClaim(c)
	if err != nil {
		return err
	}
	if c.Bool("now") {
		return usageError("", "--remains and --now exclude each other: what a node has kept is removed at once")
	}
	_, err = cluster.RemoveRemains(c.Context, &skeinv1.RemoveRemainsRequest{Namespace: cluster.namespace, Claim: claim, Node: node})
	if older(err) {
		err = failed("upgrade it, or leave them: they go after seven days", "the leader has an older build, which cannot remove remains")
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(s.stdout, "removed what node %s had kept of persistentvolumeclaim/%s; its data stays\n", clean(node), clean(claim))
	return nil
}

// tellRemoved says what has become of the data of a claim that was deleted.
func (s *session) tellRemoved(one *skeinv1.RemovedVolume) {
	text := "its data is being removed"
	switch {
	case one.GetVolume() == "":
		text = "it had no data yet"
	case one.GetAtRisk():
		text = s.here("until its data is removed, \"skein volume undelete " + clean(one.GetClaim()) + "\" brings it back")
	case one.GetKeptUntil() > 0:
		text = s.here("its data is kept until " + dateOf(one.GetKeptUntil()) + ", for \"skein volume undelete " + clean(one.GetClaim()) + "\"")
	}
	fmt.Fprintf(s.stdout, "volume %s deleted: %s\n", clean(one.GetClaim()), text)
}
