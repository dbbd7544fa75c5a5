package dns

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// forEach calls do for each zone, even after a failure.
func forEach(names []string, do func(name string) error) error {
	var failures []error
	for _, name := range names {
		if err := do(name); err != nil {
			failures = append(failures, err)
		}
	}
	return clierr.Join(failures)
}

// printRecords prints the records of a zone, and warns about its problems.
func printRecords(s *cmdutil.Session, z *skeinv1.ZoneInfo) {
	for _, r := range z.GetRecords() {
		switch {
		case r.GetProblem() != "":
		case r.GetPending():
			fmt.Fprintf(s.Text(), "%s is being updated\n", textutil.Sanitize(r.GetName()))
		default:
			fmt.Fprintln(s.Text(), textutil.Sanitize(r.GetName()+" points at "+strings.Join(r.GetAddresses(), ", ")))
		}
	}
	warn(s, z)
}

func warn(s *cmdutil.Session, z *skeinv1.ZoneInfo) {
	for _, text := range z.GetWarnings() {
		s.Warn([]string{"DNS zone " + z.GetName() + ": " + text})
	}
	problem := func(text, hint string) {
		s.Warn([]string{text})
		if hint != "" {
			fmt.Fprintf(s.Stderr, "hint: %s\n", textutil.Sanitize(s.QualifyHint(hint)))
		}
	}
	switch {
	case z.GetPaused():
		problem("DNS zone "+z.GetName()+" is paused after a restore", `if this cluster replaces the original, run "skein dns takeover `+z.GetName()+`"`)
	case z.GetError() != "":
		problem("DNS zone "+z.GetName()+": "+z.GetError(), "")
	default:
		for _, r := range z.GetRecords() {
			if r.GetProblem() != "" {
				problem(r.GetName()+": "+r.GetProblem(), r.GetHint())
			}
		}
	}
}

// verdict returns an error unless all records of a zone are as planned.
func verdict(z *skeinv1.ZoneInfo) error {
	switch {
	case z.GetPaused():
	case z.GetError() != "" || slices.ContainsFunc(z.GetRecords(), func(r *skeinv1.ZoneRecord) bool { return r.GetProblem() != "" }):
		return clierr.Failed("", "some records of DNS zone %s do not follow this cluster", z.GetName())
	case slices.ContainsFunc(z.GetRecords(), (*skeinv1.ZoneRecord).GetPending):
		return &clierr.Failure{Message: "the records of DNS zone " + z.GetName() + " are still being updated", Hint: "skein dns ls", Code: clierr.ExitNotConverged}
	}
	return nil
}

func test(s *cmdutil.Session, c *cli.Context) error {
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	names := c.Args().Slice()
	if len(names) == 0 {
		all, err := cluster.ListZones(c.Context, &skeinv1.ListZonesRequest{})
		if err != nil {
			return err
		}
		for _, z := range all.GetZones() {
			names = append(names, z.GetName())
		}
	}
	if len(names) == 0 {
		return clierr.Failed(`add one with "skein dns add"`, "there are no DNS zones")
	}
	return forEach(names, func(name string) error {
		resp, err := cluster.TestZone(c.Context, &skeinv1.TestZoneRequest{Name: name})
		if err != nil {
			return err
		}
		result := "a test record was created, read and deleted"
		if resp.GetRefused() {
			result = "the provider accepts the token"
		}
		fmt.Fprintf(s.Text(), "DNS zone %s: %s\n", textutil.Sanitize(name), result)
		printRecords(s, resp.GetZone())
		return verdict(resp.GetZone())
	})
}

func takeOver(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a zone")
	}
	if c.IsSet("replace") {
		return replace(s, c)
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	return forEach(c.Args().Slice(), func(name string) error {
		resp, err := cluster.TakeOverZone(c.Context, &skeinv1.TakeOverZoneRequest{Name: name})
		if err != nil {
			return err
		}
		fmt.Fprintf(s.Text(), "DNS zone %s is active\n", textutil.Sanitize(name))
		printRecords(s, resp.GetZone())
		return verdict(resp.GetZone())
	})
}

func remove(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a zone")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	return forEach(c.Args().Slice(), func(name string) error {
		resp, err := cluster.RemoveZone(c.Context, &skeinv1.RemoveZoneRequest{Name: name, DeleteRecords: c.Bool("delete-records")})
		if err != nil {
			return err
		}
		fmt.Fprintf(s.Text(), "DNS zone %s removed\n", textutil.Sanitize(name))
		fate := "stay at the provider, but no longer follow the nodes"
		if c.Bool("delete-records") {
			fate = "were deleted"
		}
		for _, name := range resp.GetNames() {
			fmt.Fprintf(s.Text(), "the records of %s %s\n", textutil.Sanitize(name), fate)
		}
		return nil
	})
}
