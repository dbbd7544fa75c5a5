package object

import (
	"testing"

	"github.com/skein-dev/skein/consensus/state"
)

func TestSelectJobsBySuccessCount(t *testing.T) {
	job, _ := KindNamed(KindJob)
	for _, tt := range []struct {
		selector, body string
		want           bool
	}{
		{"status.successful=1", `{"status":{"succeeded":1}}`, true},
		{"status.successful=1", `{"status":{}}`, false},
		{"status.successful=0", `{"status":{}}`, true},
		{"status.successful!=0", `{"status":{"succeeded":2}}`, true},
	} {
		match, err := MatchFields(&job, tt.selector)
		if err != nil {
			t.Fatal(err)
		}
		if got := match(&state.Row{Body: []byte(tt.body)}); got != tt.want {
			t.Errorf("%s on %s: got %t, want %t", tt.selector, tt.body, got, tt.want)
		}
	}
}
