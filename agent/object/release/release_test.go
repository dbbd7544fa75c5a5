package release

import (
	"slices"
	"testing"
)

// historyWith returns a project's History whose releases have the outcomes and Contents.
func historyWith(outcomes ...Outcome) *History {
	h := &History{}
	h.Name = ProjectHistory
	for _, outcome := range outcomes {
		h.Add(Release{Origin: ByApply, Outcome: outcome, ContentSize: 1})
	}
	return h
}

func wantNumbers(t *testing.T, h *History, what string, match func(Release) bool, want ...int64) {
	t.Helper()
	var got []int64
	for _, r := range h.Releases {
		if match(r) {
			got = append(got, r.Number)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the releases %s are %v, want %v", what, got, want)
	}
}

func isKept(Release) bool       { return true }
func hasData(r *Release) bool   { return r.Data != nil }
func hasContent(r Release) bool { return r.ContentSize > 0 }

func TestTrimKeepsNewest(t *testing.T) {
	h := historyWith(slices.Repeat([]Outcome{Succeeded}, 12)...)
	h.Numbered(1).Data = &Data{}
	h.Numbered(5).Data = &Data{}
	for i := range h.Releases {
		h.Releases[i].ContentSize = MaxContent
	}

	h.Trim(hasData)

	wantNumbers(t, h, "that are kept", isKept, 1, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12)
	wantNumbers(t, h, "with objects", hasContent, 1, 5, 9, 10, 11, 12)
}

func TestTrimSparesWayBack(t *testing.T) {
	h := historyWith(append([]Outcome{Succeeded, Succeeded, Succeeded}, slices.Repeat([]Outcome{Failed}, 10)...)...)
	h.Undo = &Undo{To: 1}
	for i := range h.Releases {
		h.Releases[i].ContentSize = MaxContent
	}

	h.Trim(hasData)

	wantNumbers(t, h, "that are kept", isKept, 1, 3, 6, 7, 8, 9, 10, 11, 12, 13)
	wantNumbers(t, h, "with objects", hasContent, 1, 3, 10, 11, 12, 13)
}

func TestDefaultTarget(t *testing.T) {
	afterUndo := func(withData bool) *History {
		h := historyWith(Succeeded, Succeeded)
		h.Add(Release{Origin: ByUndo, Outcome: Succeeded, ReturnsTo: 1, WithData: withData})
		return h
	}

	for name, tt := range map[string]struct {
		history  *History
		withData bool
		want     int64
	}{
		"no release":                {historyWith(), false, 0},
		"one release":               {historyWith(Succeeded), false, 0},
		"previous release":          {historyWith(Succeeded, Succeeded, Succeeded), false, 2},
		"after failed attempts":     {historyWith(Succeeded, RolledBack, Interrupted, Failed), true, 1},
		"none has succeeded":        {historyWith(Failed, Failed, Failed), false, 2},
		"undo of an undo":           {afterUndo(false), false, 2},
		"data after the code":       {afterUndo(false), true, 1},
		"undo of an undo with data": {afterUndo(true), true, 2},
	} {
		var got int64
		if target := tt.history.DefaultTarget(tt.withData); target != nil {
			got = target.Number
		}
		if got != tt.want {
			t.Errorf("%s: the target is release %d, want %d", name, got, tt.want)
		}
	}
}

func TestSecondRunWithoutRunStartsNothing(t *testing.T) {
	h := &History{Trial: &Trial{Phase: TrialRepeating, Stuck: "the migration failed"}}
	h.Namespace = "shop"
	if !h.KeepsStopped(map[string]string{LabelProject: "shop", LabelService: "web"}) {
		t.Error("web may start after a user's undo has removed the run")
	}
}
