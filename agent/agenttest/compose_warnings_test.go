//go:build kernel

package agenttest

import (
	"strings"
	"testing"
)

func TestApplyPrintsOnlyNewWarnings(t *testing.T) {
	t.Parallel()
	c := workDir{t, startWithRealVolumes(t), t.TempDir()}
	const (
		apply     = "apply -f DIR --timeout 30s"
		web       = "name: shop\nservices:\n  web: {image: 'program:v1', user: '${ID}'}\n"
		typo      = "x-skien: {}\n"
		unset     = "the variable ID is not set"
		misspelt  = "did you mean x-skein?"
		unchanged = "project shop unchanged\n"
	)
	expectOneLine := func(when string) {
		t.Helper()
		if out := c.run(apply); out != unchanged {
			t.Errorf("%s, apply printed:\n%s\nwant %q", when, out, unchanged)
		}
	}

	c.write("compose.yaml", web)
	c.run(apply, unset)
	expectOneLine("without a change")

	c.write("compose.yaml", "# The warning moves to another line.\n"+web)
	expectOneLine("after a new comment")

	c.write("compose.yaml", web+typo)
	c.run(apply+" --dry-run", unset, misspelt)
	if out := c.run(apply, misspelt, unchanged); strings.Contains(out, unset) {
		t.Errorf("an old warning is printed with a new one:\n%s", out)
	}
	expectOneLine("after the new warning")

	// A warning is new if it returns, or applies to one more place.
	c.write("compose.yaml", web)
	expectOneLine("after a fix")
	c.write("compose.yaml", web+"  db: {image: 'program:v1', user: '${ID}'}\n"+typo)
	c.run(apply, "compose.yaml:4: "+unset, misspelt)
}
