package agenttest

import (
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	releaseobject "github.com/skein-dev/skein/agent/object/release"
)

// A rival is the second user's command in a contest.
type rival struct {
	name string
	args func(*shop, *contest) []string

	readsFile     bool // it uses the tag in the file from before the operation
	requestsBuild bool // it may select the older or the newer build
	bringsBuild   bool // it installs a third build
	writes        bool // it always changes a workload or a Pod directly
}

var (
	appliesUnchanged = &rival{name: "applies the same file", readsFile: true, args: func(s *shop, c *contest) []string {
		return s.applyArgs(s.ci, c.file)
	}}
	appliesVariable = &rival{name: "applies a new variable", readsFile: true, args: func(s *shop, c *contest) []string {
		file := c.file
		file.Color = s.unique()
		return s.applyArgs(s.ci, file)
	}}
	stopsService = &rival{name: "stops a service", writes: true, args: func(_ *shop, c *contest) []string {
		return scaleArgs(c.target(), 0)
	}}
	startsService = &rival{name: "starts a stopped service", args: func(_ *shop, c *contest) []string {
		return scaleArgs(c.target(), 1)
	}}
	abortsTrial = &rival{name: "aborts the trial", args: inProject("rollout", "abort")}
	revertsData = &rival{name: "undoes with data", requestsBuild: true, args: inProject("rollout", "undo", "--data", "--yes")}
)

var rivals = []*rival{
	appliesUnchanged, appliesVariable, stopsService, startsService, abortsTrial, revertsData,
	{name: "pulls", requestsBuild: true, args: func(s *shop, c *contest) []string {
		return s.applyArgs(s.ci, c.file, "--pull")
	}},
	{name: "applies a new tag", bringsBuild: true, args: func(s *shop, c *contest) []string {
		file := c.file
		file.App = s.newTag("app", goodVersion)
		return s.applyArgs(s.ci, file)
	}},
	{name: "sets an image", bringsBuild: true, writes: true, args: func(s *shop, c *contest) []string {
		return directArgs("set", "image", "deploy/"+c.target(), "*=registry.test/"+s.newTag("app", goodVersion))
	}},
	{name: "scales the site", args: func(*shop, *contest) []string { return scaleArgs(shopWeb, 2) }},
	{name: "restarts a service", writes: true, args: func(_ *shop, c *contest) []string {
		return directArgs("restart", "deploy/"+c.target())
	}},
	{name: "deletes a service", writes: true, args: func(_ *shop, c *contest) []string {
		return directArgs("delete", "deploy/"+c.target())
	}},
	{name: "deletes Pods", args: func(_ *shop, c *contest) []string {
		return directArgs("delete", "pods", "-l", releaseobject.LabelService+"="+c.target())
	}},
	{name: "deletes the migration", args: inProject("delete", "jobs", "--all", "--no-wait")},
	{name: "aborts a rollout", requestsBuild: true, args: func(_ *shop, c *contest) []string {
		return directArgs("rollout", "abort", "deploy/"+c.target())
	}},
	{name: "undoes", requestsBuild: true, args: inProject("rollout", "undo", "--yes")},
	{name: "takes the project down", args: inProject("down")},
	{name: "runs a command", readsFile: true, args: func(s *shop, c *contest) []string {
		if err := c.file.writeTo(s.ci.dir); err != nil {
			s.fail("write the project: %v", err)
		}
		return []string{"run", "--rm", "--stdin=false", "-f", filepath.Join(s.ci.dir, "compose.yaml"), shopWeb, oneOffCommand}
	}},
}

// drawRival prefers what CI does all day, and what a user does about a service that hangs.
func drawRival(random *rand.Rand) *rival {
	if random.IntN(100) < 35 {
		return pickOne(random, appliesUnchanged, appliesUnchanged, appliesVariable, stopsService)
	}
	return pickOne(random, rivals...)
}

func inProject(args ...string) func(*shop, *contest) []string {
	return func(*shop, *contest) []string { return slices.Concat(args, []string{"-n", shopName}) }
}

func directArgs(args ...string) []string { return append(args, "-n", shopName, "--no-wait") }

func scaleArgs(service string, replicas int) []string {
	return directArgs("scale", "deploy/"+service, "--replicas", strconv.Itoa(replicas))
}

// target returns the service on which the rival acts. That is the broken one, if there is one.
func (c *contest) target() string {
	broken := strings.TrimPrefix(c.flaw, flawMark)
	switch {
	case slices.Contains(shopServices, broken):
		return broken
	case c.mailer != noMailer:
		return shopMailer
	}
	return shopWorker
}

// rivalRequestsBuild reports whether the rival's command asks for one of the two builds. A file does so
// if they have different tags.
func (c *contest) rivalRequestsBuild() bool {
	return c.rival.requestsBuild || (c.rival.readsFile && !c.sharesTag())
}

func (c *contest) sharesTag() bool { return !c.editsTag && c.operation != repairedTag }
