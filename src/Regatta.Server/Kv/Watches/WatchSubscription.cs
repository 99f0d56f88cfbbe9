using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

internal readonly record struct WatchSubscription(KeyRange Range, bool WithPrevious);
