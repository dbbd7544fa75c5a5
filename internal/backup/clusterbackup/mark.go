package clusterbackup

// MarkFile is the name of the file that marks a directory as a destination of backups.
const MarkFile = "skein-backups.json"
