namespace Regatta.Core;

/// <summary>
/// Thrown when a table is closed while it is in use. This happens if the table is deleted, a snapshot replaces its state, or the node
/// stops.
/// </summary>
/// <remarks>A closed table still reports how far it had applied its log, but new reads of its keys or changes fail.</remarks>
public sealed class TableClosedException(string message) : Exception(message);
