using Regatta.Core;

namespace Regatta.Server.Features.Releases.Steps;

/// <param name="Name">The caller's name, or null if the step is automatic.</param>
internal sealed record ReleaseStepAuthor(string? Name, string Message, DateTimeOffset Time)
{
    /// <summary>Whether the caller can read the whole table, so that error messages are allowed to quote its values.</summary>
    public bool CanReadValues { get; init; }

    public CommandOrigin Origin => new(Name ?? "", Time.ToUnixTimeMilliseconds()) { Message = Message };
}
