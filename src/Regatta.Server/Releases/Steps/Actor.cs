using Regatta.Core;

namespace Regatta.Server.Releases.Steps;

/// <summary>Who takes a step of a release, when and why.</summary>
/// <param name="Name">The caller's name; null if Regatta acts by itself.</param>
internal sealed record Actor(string? Name, string Message, DateTimeOffset Time)
{
    /// <summary>Whether the caller can read the whole table, so that error messages are allowed to quote its values.</summary>
    public bool SeesValues { get; init; }

    public CommandOrigin Origin => new(Name ?? "", Time.ToUnixTimeMilliseconds()) { Message = Message };
}
