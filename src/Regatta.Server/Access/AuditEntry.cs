using System.Text.Json.Serialization;

namespace Regatta.Server.Access;

/// <summary>One line of the audit log: who made which call, with what result. It never contains keys, values or secrets.</summary>
/// <param name="Who">The caller's name, or empty if unknown.</param>
/// <param name="Call">Service and method, such as <c>Tables.Delete</c>.</param>
/// <param name="Table">The table's name, <c>*</c> for all tables, or empty if the call concerns no table.</param>
/// <param name="Result">
/// <c>OK</c>, a general error kind such as <c>PermissionDenied</c>, or <c>Admitted</c> if the line only records that a site was allowed to
/// start the call.
/// </param>
/// <param name="Access">For calls that change access: the rule that is changed, or the owner of the tokens.</param>
/// <param name="Omitted">How many refused or admitted calls were left out of the log since the previous line of the same kind.</param>
internal sealed record AuditEntry(
    DateTimeOffset Time, string Node, string Who, string From, string Call, string Table, string Result, string? Reason, string? Access,
    int? Omitted = null)
{
    private const int MaxFieldLength = 300;

    /// <summary>
    /// The name of the calling site, from its node's certificate. A relayed call is shown as "ORIGIN via RELAY". Null for a client's call,
    /// or if the replication port does not use TLS.
    /// </summary>
    public string? Site { get; init; }

    /// <summary>
    /// Additional details of the call. A release action records the release, the ring, and whether safety checks were overridden. A purge
    /// records its revision.
    /// </summary>
    public string? Detail { get; init; }

    /// <summary>Keeps only the first line of the error message, because later lines may quote keys and values.</summary>
    public AuditEntry WithError(ServerError error) =>
        this with { Result = error.GeneralKind.ToString(), Reason = error.Message.Split('\n')[0] };

    /// <summary>Returns a copy with long fields truncated. They contain text from the request, which a client can make very long.</summary>
    public AuditEntry TruncateFields() => this with
    {
        Who = Truncate(Who)!,
        // Only the last site is authenticated, so keep the end.
        Site = Site?.Length > MaxFieldLength ? "..." + Site[^MaxFieldLength..] : Site,
        Table = Truncate(Table)!,
        Reason = Truncate(Reason),
        Access = Truncate(Access),
    };

    private static string? Truncate(string? text) => text?.Length > MaxFieldLength ? text[..MaxFieldLength] + "..." : text;
}

[JsonSourceGenerationOptions(
    PropertyNamingPolicy = JsonKnownNamingPolicy.CamelCase, DefaultIgnoreCondition = JsonIgnoreCondition.WhenWritingNull)]
[JsonSerializable(typeof(AuditEntry))]
internal sealed partial class AuditJson : JsonSerializerContext;
