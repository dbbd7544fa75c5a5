package cli

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/urfave/cli/v2"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdline"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestParseReordersFlags(t *testing.T) {
	tests := map[string]struct {
		line     string
		argv     string
		trailing []string
	}{
		"flags after arguments":           {line: "get pods -n x", argv: "skein --namespace=x get -- pods"},
		"flags between arguments":         {line: "get pod -o json web-1", argv: "skein get --output=json -- pod web-1"},
		"attached value":                  {line: "get pods -ojson --selector=app=web", argv: "skein get --output=json --selector=app=web -- pods"},
		"short flag with =":               {line: "get pods -o=json", argv: "skein get --output=json -- pods"},
		"combined short flags":            {line: "exec -it web", argv: "skein exec --stdin --tty -- web"},
		"combined short flags with value": {line: "exec -itc app web", argv: "skein exec --stdin --tty --container=app -- web"},
		"value that looks like a flag":    {line: "logs web --tail -1", argv: "skein logs --tail=-1 -- web"},
		"boolean flag with value":         {line: "logs web --prefix=false", argv: "skein logs --prefix=false -- web"},
		"kubectl dry-run value":           {line: "apply -f a --dry-run=server", argv: "skein apply --filename=a --dry-run=true --"},
		"boolean flag before argument":    {line: "logs -f web", argv: "skein logs --follow -- web"},
		"repeated flag":                   {line: "apply -f a -f b", argv: "skein apply --filename=a --filename=b --"},
		"dash as argument":                {line: "image import -", argv: "skein image import -- -"},
		"dash as value":                   {line: "apply -f -", argv: "skein apply --filename=- --"},
		"global flag before command":      {line: "--context lab get pods", argv: "skein --context=lab get -- pods"},
		"global flag before subcommand":   {line: "node --context lab ls", argv: "skein --context=lab node ls --"},
		"short flag shadows global flag":  {line: "run x -p 80 -e A=1", argv: "skein run --port=80 --env=A=1 -- x"},
		"program after --":                {line: "exec web -- sh -c true", argv: "skein exec -- web", trailing: []string{"sh", "-c", "true"}},
		"program without --":              {line: "exec -i web sh -i", argv: "skein exec --stdin -- web", trailing: []string{"sh", "-i"}},
		"flags before program":            {line: "exec web -c app sh -c true", argv: "skein exec --container=app -- web", trailing: []string{"sh", "-c", "true"}},
		"second -- belongs to program":    {line: "exec web -- env -- x", argv: "skein exec -- web", trailing: []string{"env", "--", "x"}},
		"run arguments after --":          {line: "run x --image y -- -v", argv: "skein run --image=y -- x", trailing: []string{"-v"}},
		"name that looks like a flag":     {line: "delete pod -- -x", argv: "skein delete -- pod -x"},
		"command alias":                   {line: "token rm abc", argv: "skein token revoke -- abc"},
		"subcommand flag":                 {line: "set image deploy/web a=b --no-wait", argv: "skein set image --no-wait -- deploy/web a=b"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			inv, err := cmdline.Parse(testApp(), strings.Fields(tt.line))
			if err != nil {
				t.Fatalf("parse: %v", err)
			}
			if diff := cmp.Diff(strings.Fields(tt.argv), inv.Argv()); diff != "" {
				t.Errorf("argv (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(tt.trailing, inv.Trailing); diff != "" {
				t.Errorf("trailing (-want +got):\n%s", diff)
			}
		})
	}
}

func testApp() *cli.App { return newApp(&cmdutil.Session{}) }

func TestParseUsageErrors(t *testing.T) {
	for line, want := range map[string]string{
		"get pods --wacth":   `"skein get" has no flag --wacth`,
		"get pods -x":        `"skein get" has no flag -x`,
		"exec -ix web":       `"skein exec" has no flag -ix`,
		"lgos web":           `unknown command "lgos"`,
		"node remvoe n1":     `unknown command "remvoe" for "skein node"`,
		"get pods --output":  "--output requires a value",
		"get pods -n":        "-n requires a value",
		"--replicas 3 scale": `"skein" has no flag --replicas`,
	} {
		_, err := cmdline.Parse(testApp(), strings.Fields(line))
		var f *clierr.Failure
		if !errors.As(err, &f) || f.Code != clierr.ExitUsage || f.Message != want || f.Hint == "" {
			t.Errorf("parse(%q) = %#v, want usage error %q with a hint", line, err, want)
		}
	}
}

// The position of flags does not affect the meaning of a command line, and urfave/cli receives
// every argument and value unchanged.
func TestParseIgnoresFlagPosition(t *testing.T) {
	flags := [][]string{{"-n", "x"}, {"-o", "json"}, {"--selector=a=b"}, {"-w"}, {"--no-headers"}, {"--context", "-odd"}, {"-A"}}
	testtier.Check(t, func(t *rapid.T) {
		chosen := rapid.Permutation(flags).Draw(t, "flags")[:rapid.IntRange(0, len(flags)).Draw(t, "flag count")]
		words := rapid.SliceOfN(rapid.StringMatching(`[a-z][a-z0-9/.-]{0,8}`), 0, 4).Draw(t, "words")
		trailing := rapid.SliceOfN(rapid.StringMatching(`-{0,2}[a-z=]{0,5}`), 0, 3).Draw(t, "after --")
		line := []string{"get"}
		rest := slices.Clone(words)
		for _, flag := range chosen {
			take := rapid.IntRange(0, len(rest)).Draw(t, "words before the flag")
			line = append(append(line, rest[:take]...), flag...)
			rest = rest[take:]
		}
		line = append(append(append(line, rest...), "--"), trailing...)

		app := testApp()
		var got []string
		values := map[string]string{}
		app.Command("get").Action = func(c *cli.Context) error {
			got = c.Args().Slice()
			for _, name := range []string{"namespace", "output", "selector", "context"} {
				values[name] = c.String(name)
			}
			return nil
		}
		inv, err := cmdline.Parse(app, line)
		if err != nil {
			t.Fatalf("parse(%q): %v", line, err)
		}
		if err := app.Run(inv.Argv()); err != nil {
			t.Fatalf("run %q: %v", inv.Argv(), err)
		}
		if want := append(slices.Clone(words), trailing...); !slices.Equal(got, want) {
			t.Errorf("%q: arguments %q, want %q", line, got, want)
		}
		for name, value := range map[string]string{"namespace": "-n x", "output": "-o json", "selector": "--selector=a=b", "context": "--context -odd"} {
			want := ""
			for _, flag := range chosen {
				if joined := strings.Join(flag, " "); joined == value {
					want = strings.TrimPrefix(joined[strings.IndexAny(joined, " =")+1:], " ")
				}
			}
			if values[name] != want {
				t.Errorf("%q: --%s = %q, want %q", line, name, values[name], want)
			}
		}
	})
}
