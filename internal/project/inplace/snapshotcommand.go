package inplace

// SnapshotCommand returns the command for the snapshots of a host path or a claim.
func SnapshotCommand(project, name string) string {
	return "skein volume snapshot " + shellQuote(name) + " -n " + project
}

// RevertCommand returns the command that returns a host path or a claim to a snapshot.
func RevertCommand(project, name, snapshot string) string {
	return "skein volume revert " + shellQuote(name) + " " + shellQuote(snapshot) + " -n " + project
}

// CopyCommand returns the command that copies all files from a snapshot of a host path or a claim.
func CopyCommand(project, name, snapshot string) string {
	return "skein cp -n " + project + " " + shellQuote(name+"@"+snapshot+":.") + " DIRECTORY"
}
