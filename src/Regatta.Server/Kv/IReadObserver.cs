using Regatta.Core;
using Regatta.Server.Calls;

namespace Regatta.Server.Kv;

/// <param name="byServer">False if the client has ended the watch or disconnected.</param>
internal delegate void WatchClosedHandler(bool byServer);

/// <summary>Learns which keys the clients of this node read and watch. Table names are those in the requests. Thread-safe.</summary>
internal interface IReadObserver
{
    /// <summary>Called for each result of a table that has a redirect. Reads of other tables do not pay for an observer.</summary>
    void OnRedirectedRead(Call call, string table, Query query, in ReadResult result);

    /// <summary>Called for each watch that receives values.</summary>
    /// <param name="hasContent">Whether the client has the table's current content. False if it receives only future changes.</param>
    /// <returns>What to call when the watch closes, or null if the observer ignores the watch.</returns>
    WatchClosedHandler? OnWatchOpened(Call call, string table, KeyRange keys, bool hasContent);
}
