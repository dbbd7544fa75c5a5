package cp

import "testing"

func TestParseLocation(t *testing.T) {
	for text, want := range map[string]location{
		"web.conf":          {path: "web.conf"},
		"./a:b":             {path: "./a:b"},
		"web-1:/srv":        {pod: "web-1", path: "/srv"},
		"shop/web-1:/srv":   {namespace: "shop", pod: "web-1", path: "/srv"},
		"deploy/db:/tmp/":   {pod: "deploy/db", path: "/tmp/"},
		"statefulset/db:/x": {pod: "statefulset/db", path: "/x"},
		"services/db:/x":    {namespace: "services", pod: "db", path: "/x"},
	} {
		if got, err := parseLocation(text); err != nil || got != want {
			t.Errorf("parseLocation(%s) = %+v, %v, want %+v", text, got, err, want)
		}
	}
}
