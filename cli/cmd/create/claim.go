package create

import (
	"github.com/urfave/cli/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/spec"
)

func createClaimCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "persistentvolumeclaim", Aliases: []string{"pvc"}, ArgsUsage: "NAME [--size SIZE]",
		Usage: "create a PersistentVolumeClaim",
		UsageText: `skein create pvc data
skein -n shop create pvc media --size 200Gi`,
		Description: "The volume is created when the first Pod uses the claim. Use this command for volumes " +
			"that a Compose file declares as external.",
		Flags: append([]cli.Flag{&cli.StringFlag{Name: "size", Value: spec.DefaultClaimSize, Usage: "requested `SIZE`"}}, createFlags()...),
		Action: func(c *cli.Context) error {
			name, err := nameToCreate(c)
			if err != nil {
				return err
			}
			return createObject(s, c, "persistentvolumeclaim", map[string]any{
				"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metav1.ObjectMeta{Name: name, Namespace: c.String("namespace")},
				"spec": map[string]any{
					"accessModes": []string{"ReadWriteOnce"}, "resources": map[string]any{"requests": map[string]string{"storage": c.String("size")}},
				},
			})
		},
	}
}
