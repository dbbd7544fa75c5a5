package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"filippo.io/age"
)

// backedUpProject is a database whose volume is mirrored by default. The argument is its published port.
const backedUpProject = `
services:
` + shopDatabase + `
    ports: ["%s:5432"]
    healthcheck: {test: "pg_isready -h localhost"}
    volumes: ["data:/var/lib/postgresql"]
volumes:
  data:
`

// backupUnderLoad measures how first backups of a database slow pgbench down.
func backupUnderLoad(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		r := &releaseBench{lab: l, scale: max(1, b.backupMB/pgbenchScaleMB)}
		if err := r.openBackedUpProject(); err != nil {
			return err
		}
		return r.measureBackupLoad()
	})
}

func (r *releaseBench) openBackedUpProject() error {
	if err := checkRoom(5*r.b.backupMB, "BACKUP_MB"); err != nil { // two copies with their logs, and a backup
		return err
	}
	if err := r.mirrorByDefault(); err != nil {
		return err
	}
	if _, err := r.skein("image", "import", filepath.Join(".cache", "images", "postgres.tar")); err != nil {
		return err
	}
	if err := r.applyProject(productionShop.name, fmt.Sprintf(backedUpProject, productionShop.dbPort)); err != nil {
		return err
	}
	if err := r.inDatabase("pgbench", "-i", "-q", "-s", fmt.Sprint(r.scale)); err != nil {
		return err
	}

	_, err := r.awaitInSync(1, 1)
	return err
}

func (r *releaseBench) measureBackupLoad() error {
	took := figure{name: fmt.Sprintf("first backup of %d MB that starts under pgbench", r.b.backupMB), unit: "s"}
	defer func() { r.b.report(took) }()

	revision, err := r.mirrorRevision()
	if err != nil {
		return err
	}

	backUp := func() error {
		elapsed, err := timed(r.createFirstBackup)
		if err == nil {
			took.values = append(took.values, seconds(elapsed))
		}
		return err
	}
	if err := r.measureSlowdown("a backup", backUp, func() error { return nil }); err != nil {
		return err
	}
	return r.checkStayedInSync(revision)
}

func (r *releaseBench) createFirstBackup() error {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return err
	}
	dir := filepath.Join(r.b.dir, "backups")
	defer func() { _ = os.RemoveAll(dir) }()

	_, err = r.skein("backup", "create", dir, "--new-destination", "--recipient", identity.Recipient().String())
	return err
}
