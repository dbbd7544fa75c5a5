package compose

import "testing"

func TestBackslashEscapesOnlyInEnvFiles(t *testing.T) {
	none := func(string) bool { return false }
	if found := findUnset("a: \\$$uri \\$host\n", false, none); len(found) != 1 || found[0].name != "host" {
		t.Errorf("findUnset in a Compose file = %+v, want only the variable host", found)
	}
	if found := findUnset("A=\\$host\n", true, none); len(found) != 0 {
		t.Errorf("findUnset in an env file = %+v, want none, because a backslash escapes $", found)
	}
}

func TestFindUnsetMidWord(t *testing.T) {
	none := func(string) bool { return false }
	for text, want := range map[string]bool{`P: "pa$word"`: true, "P=${A}9$b": true, "image: web:$TAG": false, "P: $word": false, "P: a${TAG}": false} {
		found := findUnset(text, false, none)
		if len(found) == 0 || found[len(found)-1].midWord != want {
			t.Errorf("findUnset(%q) = %+v, want midWord = %v", text, found, want)
		}
	}
}
