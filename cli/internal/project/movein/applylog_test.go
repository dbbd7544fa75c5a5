package movein

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

func TestInnerApplyShowsEachNewWarningOnce(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	s := &cmdutil.Session{}
	s.Stderr = newWarningFilter(s, &out, []string{"compose.yaml:3: cpu_shares is ignored", "the project is granted: privileged"})

	s.Warn([]string{"compose.yaml:3: cpu_shares is ignored"})
	fmt.Fprintln(s.Stderr, "hint: remove it")
	s.Warn([]string{"Pods in shop are now allowed to use: privileged", "Pods in shop are now allowed to use: the discovery socket"})
	s.Warn([]string{"there is no way back for ./pgdata"})
	fmt.Fprintln(s.Stderr, "hint: keep a backup")
	fmt.Fprintln(s.Stderr, "release 1 of project shop recorded")
	s.Warn([]string{"there is no way back for ./pgdata"})

	if diff := cmp.Diff("warning: there is no way back for ./pgdata\nhint: keep a backup\n", out.String()); diff != "" {
		t.Error(diff)
	}
}
