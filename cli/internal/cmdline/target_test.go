package cmdline

import (
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

func FuzzHintKeepsTheNamespace(f *testing.F) {
	for _, rest := range []string{"", "-", "-n", "--=", "-- -n other", "-v --namespace=other"} {
		f.Add(rest)
	}

	app := &cli.App{Flags: []cli.Flag{&cli.StringFlag{Name: "namespace", Aliases: []string{"n"}}}}
	f.Fuzz(func(t *testing.T, rest string) {
		_, err := Parse(app, strings.Split("compose down -n staging "+rest, " "))
		if hint := clierr.From(err).Hint; !strings.HasPrefix(hint, `run "skein -n staging `) {
			t.Errorf("got the hint %q, want one for the namespace staging", hint)
		}
	})
}
