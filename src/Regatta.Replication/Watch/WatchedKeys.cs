using Regatta.Core;

namespace Regatta.Replication.Watch;

/// <summary>The keys of a watch.</summary>
/// <param name="WithPrevious">Events include the previous record.</param>
public readonly record struct WatchedKeys(KeyRange Range, bool WithPrevious);
