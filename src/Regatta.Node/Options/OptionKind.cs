using System.Collections.Immutable;
using System.Globalization;
using System.Net;
using Microsoft.Extensions.Logging;
using Regatta.Protocol;
using Regatta.Server.Options;

namespace Regatta.Node.Options;

/// <param name="Label">The name of the type in the documentation, such as "duration".</param>
/// <param name="TryParse">Parses a value; on failure, gives an error text such as "must be a whole number".</param>
/// <param name="Format">Formats a value as text that <paramref name="TryParse"/> parses to the same value.</param>
internal sealed record OptionKind<T>(string Label, OptionParser<T> TryParse, Func<T, string> Format)
{
    public bool IsPath { get; init; }
}

/// <returns>
/// False on failure. <paramref name="problem"/> then holds text to append to the option's name, such as "must be a whole number".
/// </returns>
internal delegate bool OptionParser<T>(string text, out T value, out string? problem);

internal static class OptionKinds
{
    public static readonly OptionKind<string> Text = new("text", ReadText, value => value);

    public static readonly OptionKind<string> Path = Text with { IsPath = true };

    public static readonly OptionKind<bool> Flag = new("flag", ReadFlag, value => value ? "true" : "false");

    /// <summary>A flag that may be empty. It then inherits its value from another option.</summary>
    public static readonly OptionKind<bool?> OptionalFlag = new(
        "flag", ReadOptionalFlag, value => value switch { true => "true", false => "false", null => "" });

    public static readonly OptionKind<long> Number = new("number", ReadNumber, value => value.ToString(CultureInfo.InvariantCulture));

    public static readonly OptionKind<long> Bytes = new("bytes", ByteSize.TryParse, value => value.ToString(CultureInfo.InvariantCulture));

    public static readonly OptionKind<TimeSpan> Duration = new("duration", DurationText.TryParse, DurationText.Format);

    public static readonly OptionKind<ListenAddress> Address = new("address", ReadAddress, value => value.ToString());

    /// <summary>A listen address that can be left empty, which parses to null.</summary>
    public static readonly OptionKind<ListenAddress?> OptionalAddress = new(
        "address", ReadOptionalAddress, value => value?.ToString() ?? "");

    public static readonly OptionKind<ImmutableArray<EtcdPort>> Ports = new(
        "ports", EtcdPort.TryParseAll, value => string.Join(',', value));

    public static readonly OptionKind<LogLevel> Level = new("level", ReadLevel, FormatLevel);

    public static readonly OptionKind<ImmutableArray<string>> List = new("list", ReadList, value => string.Join(',', value));

    public static readonly OptionKind<ImmutableArray<Uri>> Urls = new(
        "urls", ReadUrls, value => string.Join(',', value.Select(url => url.GetLeftPart(UriPartial.Authority))));

    public static readonly OptionKind<Uri?> OptionalUrl = new(
        "url", ReadOptionalUrl, value => value?.GetLeftPart(UriPartial.Authority) ?? "");

    public static readonly OptionKind<ImmutableSortedDictionary<long, string>> Members =
        new("members", ReadMembers, value => string.Join(',', value.Select(member => $"{member.Key}={member.Value}")));

    public static readonly OptionKind<ImmutableDictionary<DnsEndPoint, DnsEndPoint>> ConnectToOverrides =
        new("routes", ConnectToParser.TryParse, ConnectToParser.Format);

    private static bool ReadText(string text, out string value, out string? problem)
    {
        value = text;
        // Reject NUL, which neither paths nor headers can contain.
        problem = text.Contains('\0', StringComparison.Ordinal) ? "must be text without NUL characters" : null;
        return problem is null;
    }

    private static bool ReadFlag(string text, out bool value, out string? problem)
    {
        problem = bool.TryParse(text, out value) ? null : "must be true or false";
        return problem is null;
    }

    private static bool ReadOptionalFlag(string text, out bool? value, out string? problem)
    {
        value = null;
        problem = null;
        if (text.Length == 0)
            return true;
        bool isValid = ReadFlag(text, out bool flag, out problem);
        value = flag;
        return isValid;
    }

    private static bool ReadNumber(string text, out long value, out string? problem)
    {
        problem =
            long.TryParse(text, NumberStyles.AllowLeadingSign, CultureInfo.InvariantCulture, out value) ? null : "must be a whole number";
        return problem is null;
    }

    private static bool ReadAddress(string text, out ListenAddress value, out string? problem)
    {
        bool isValid = ListenAddress.TryParse(text, out ListenAddress? address, out problem);
        value = address!;
        return isValid;
    }

    private static bool ReadOptionalAddress(string text, out ListenAddress? value, out string? problem)
    {
        value = null;
        problem = null;
        return text.Length == 0 || ListenAddress.TryParse(text, out value, out problem);
    }

    private static bool ReadLevel(string text, out LogLevel value, out string? problem)
    {
        value = text.ToUpperInvariant() switch
        {
            "DEBUG" => LogLevel.Debug,
            "INFO" => LogLevel.Information,
            "WARN" => LogLevel.Warning,
            "ERROR" => LogLevel.Error,
            _ => LogLevel.None,
        };
        problem = value == LogLevel.None ? "must be DEBUG, INFO, WARN or ERROR" : null;
        return problem is null;
    }

    private static string FormatLevel(LogLevel level) => level switch
    {
        LogLevel.Trace or LogLevel.Debug => "DEBUG",
        LogLevel.Information => "INFO",
        LogLevel.Warning => "WARN",
        _ => "ERROR",
    };

    private static bool ReadList(string text, out ImmutableArray<string> value, out string? problem)
    {
        value = [.. text.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries)];
        problem = null;
        return true;
    }

    private static bool ReadUrls(string text, out ImmutableArray<Uri> value, out string? problem)
    {
        ImmutableArray<Uri>.Builder urls = ImmutableArray.CreateBuilder<Uri>();
        problem = null;
        foreach (string part in text.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries))
        {
            if (SiteAddress.TryParse(part, out Uri? url))
                urls.Add(url);
            else
                problem = $"must be a list of http://HOST:PORT or https://HOST:PORT separated by commas (\"{part}\" is wrong)";
        }
        value = urls.DrainToImmutable();
        return problem is null;
    }

    private static bool ReadOptionalUrl(string text, out Uri? value, out string? problem)
    {
        value = null;
        problem = text.Length == 0 || SiteAddress.TryParse(text, out value) ? null : "must be http://HOST:PORT or https://HOST:PORT";
        return problem is null;
    }

    private static bool ReadMembers(string text, out ImmutableSortedDictionary<long, string> value, out string? problem)
    {
        ImmutableSortedDictionary<long, string>.Builder members = ImmutableSortedDictionary.CreateBuilder<long, string>();
        problem = null;
        foreach (string part in text.Split(',', StringSplitOptions.RemoveEmptyEntries | StringSplitOptions.TrimEntries))
        {
            int equals = part.IndexOf('=', StringComparison.Ordinal);
            if (equals <= 0 || !long.TryParse(part.AsSpan(0, equals), NumberStyles.None, CultureInfo.InvariantCulture, out long id)
                || id < 1
                || !HostPort.IsValid(part[(equals + 1)..]))
                problem = "must be a list of ID=HOST:PORT separated by commas, with ids from 1 up";
            else if (!members.TryAdd(id, part[(equals + 1)..]))
                problem = $"names the member {id} twice";
        }
        value = members.ToImmutable();
        return problem is null;
    }
}
