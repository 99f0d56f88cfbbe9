using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

/// <summary>What a watch subscribes to: a key range, with or without previous values.</summary>
/// <param name="WithPrevious">Whether each event includes the key's previous record, like etcd's <c>prev_kv</c>.</param>
internal readonly record struct WatchedKeys(KeyRange Range, bool WithPrevious);
