using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

internal readonly record struct WatchedKeys(KeyRange Range, bool WithPrevious);
