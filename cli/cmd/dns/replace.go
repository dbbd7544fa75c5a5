package dns

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// replace implements "takeover --replace".
func replace(s *cmdutil.Session, c *cli.Context) error {
	if c.NArg() > 1 {
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	names := cmdutil.SplitList(c.StringSlice("replace"))
	if len(names) == 0 {
		return clierr.Usage("", "--replace must not be empty")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}

	return forEach(names, func(name string) error {
		resp, err := cluster.ReplaceRecords(c.Context, &skeinv1.ReplaceRecordsRequest{Zone: c.Args().First(), Name: name})
		if err != nil {
			return err
		}

		printRecords(s, resp.GetZone())
		printReplaced(s, resp)
		return verdict(resp.GetZone())
	})
}

func printReplaced(s *cmdutil.Session, resp *skeinv1.ReplaceRecordsResponse) {
	old := resp.GetReplaced()
	if old == nil {
		return
	}

	fmt.Fprintf(s.Text(), "the previous records of %s were:\n", textutil.Sanitize(old.GetName()))
	for _, line := range old.GetRecords() {
		fmt.Fprintln(s.Text(), "  "+textutil.Sanitize(line))
	}

	hint := fmt.Sprintf(`hint: to go back, delete the name's TXT record %s at the provider, and then replace its addresses with these records; `+
		`"skein dns ls -o json" lists them too`, resp.GetMarker())
	fmt.Fprintln(s.Stderr, s.Qualify(textutil.Sanitize(hint)))
}
