package compose

import "testing"

func TestBackslashEscapesOnlyInEnvFiles(t *testing.T) {
	none := func(string) bool { return false }
	if found := findUnset("a: \\$$uri \\$host\n", false, none); len(found) != 1 || found[0].name != "host" {
		t.Errorf("got %+v, want only host", found)
	}
	if found := findUnset("A=\\$host\n", true, none); len(found) != 0 {
		t.Errorf("got %+v, want none: a backslash escapes $ in an env file", found)
	}
}

func TestFindUnsetMidWord(t *testing.T) {
	none := func(string) bool { return false }
	for text, want := range map[string]bool{`P: "pa$word"`: true, "P=${A}9$b": true, "image: web:$TAG": false, "P: $word": false, "P: a${TAG}": false} {
		found := findUnset(text, false, none)
		if len(found) == 0 || found[len(found)-1].midWord != want {
			t.Errorf("%s: got %+v, want midWord = %v", text, found, want)
		}
	}
}
