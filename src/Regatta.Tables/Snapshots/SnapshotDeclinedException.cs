namespace Regatta.Tables.Snapshots;

/// <summary>The other site does not send a snapshot for <see cref="SnapshotPurpose.Content"/>. Fetch the table in the usual way.</summary>
public sealed class SnapshotDeclinedException(string message) : IOException(message);
