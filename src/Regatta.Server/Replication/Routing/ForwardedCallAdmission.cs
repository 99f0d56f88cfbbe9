using Google.Protobuf;
using Regatta.Server.Access;
using Regatta.Server.Calls;

namespace Regatta.Server.Replication.Routing;

/// <summary>Admits the clients' calls that other sites forward to this one. Thread-safe.</summary>
internal sealed class ForwardedCallAdmission(Authorizer access, SessionConsistency sessions)
{
    /// <summary>
    /// Checks that the site that forwarded a call is allowed to replicate the table, and that its copy has the same history as ours.
    /// </summary>
    public async Task AdmitAsync(Call call, ByteString table)
    {
        // Authorize first, because checking the session token could reveal the table's history to an unauthorized caller.
        access.Authorize(call, RequiredAccess.Replicate(table.DecodeName()));
        await sessions.WaitForSessionTableAsync(call, table, seesLatestRevision: true);
    }
}
