namespace Regatta.Core;

/// <summary>
/// A table was closed while it was in use: it was deleted, a snapshot has replaced the state that was being read, or the node stops.
/// </summary>
/// <remarks>A closed table still reports its last position. It never returns keys or changes to a new read.</remarks>
public sealed class TableClosedException(string message) : Exception(message);
