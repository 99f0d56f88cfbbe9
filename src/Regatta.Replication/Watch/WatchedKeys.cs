using Regatta.Core;

namespace Regatta.Replication.Watch;

/// <summary>What a watch subscribes to: a key range, with or without previous values.</summary>
/// <param name="WithPrevious">Whether each event includes the key's previous record, like etcd's <c>prev_kv</c>.</param>
public readonly record struct WatchedKeys(KeyRange Range, bool WithPrevious);
