package client

import (
	"context"
	"encoding/json"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// LocalAPIWarning returns a warning with a hint if credentials would be useless on other machines, because
// the API answers only its own server. It returns "" otherwise, and if the nodes cannot be read.
func (c *Cluster) LocalAPIWarning(ctx context.Context) string {
	resp, err := c.Get(ctx, &skeinv1.GetRequest{Kind: "nodes", Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return ""
	}
	return localAPIWarning(resp.GetDocument())
}

func localAPIWarning(document []byte) string {
	var nodes struct {
		Items []struct {
			Status struct {
				Addresses []struct{ Type, Address string }
			}
		}
	}
	_ = json.Unmarshal(document, &nodes) // the result only selects a warning

	for _, node := range nodes.Items {
		for _, a := range node.Status.Addresses {
			if a.Type == "skein.dev/API" && a.Address == "local" {
				return "warning: the API is closed to other machines, so these credentials work only on the server\n" +
					`hint: to open it, add a server with "skein cluster up localhost NEW_HOST", or run "skein cluster up" with this server from another computer` + "\n"
			}
		}
	}
	return ""
}
