using Regatta.Core;

namespace Regatta.Replication.Watch;

/// <summary>What a watch subscribes to: a key range, with or without previous values.</summary>
/// <param name="WithPrevious">Events include the previous record.</param>
public readonly record struct WatchedKeys(KeyRange Range, bool WithPrevious);
